package exports

import "petal/cluster/meta/internal/uuid"

// The tests are in an external package, because package metatest imports this one. These names are only for them.

func (s *Rules) PutGroup(g *InitiatorGroup) { s.groups.Set(g.Name, g) }
func (s *Rules) PutTarget(t *Target)        { Edit{Rules: s}.setTarget(t) }

func (s *Rules) HadOther(t *Target, lun uint16, disk uuid.ID) bool { return s.hadOther(t, lun, disk) }

func (t *Target) Gives(l LUN, host string) bool { return t.gives(l, host) }
