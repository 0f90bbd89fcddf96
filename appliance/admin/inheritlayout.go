package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/stream"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

// inheritLayout returns the layout of a restored disk. What the request leaves open comes from the original, as far as this cluster
// can provide it. The rest causes a warning and no refusal, because a restore after a disaster often has a smaller cluster.
// original may be nil.
func (a diskService) inheritLayout(ctx context.Context, name string, asked stream.Layout, original *stream.Layout) stream.Layout {
	if original == nil {
		return asked
	}
	for _, x := range layoutsLike(*original) {
		got := stream.Layout{Scheme: cmp.Or(asked.Scheme, x.Scheme), Class: cmp.Or(asked.Class, x.Class),
			SealedClass: cmp.Or(asked.SealedClass, x.SealedClass), Home: cmp.Or(asked.Home, x.Home)}
		if _, _, err := a.tryLayout(context.Background(), got, &metapb.CreateDisk{Name: name, Size: placement.ChunkSize}); err != nil {
			continue
		}
		if lacks := shortfalls(asked, *original, got); len(lacks) > 0 {
			api.Warn(ctx, fmt.Sprintf("disk %s gets the scheme %s, and cannot have the original's %s here; `petal disk set` can change that later",
				disks.WithoutTemporarySuffix(name), cmp.Or(got.Scheme, "for new disks"), phrase.And(lacks)))
		}
		return got
	}
	return asked // the request itself is wrong, or no disk can be created now
}

// layoutsLike returns the layouts that can stand in for an original's, best first. Redundancy counts most, and the home least.
func layoutsLike(original stream.Layout) (all []stream.Layout) {
	schemes := []string{original.Scheme, ""}
	if kind, err := placement.ParseScheme(original.Scheme); err == nil && kind.Copies() > 2 {
		schemes = []string{original.Scheme, "mirror3", "mirror", ""}
	}
	homes := []string{""}
	if original.Home != "" {
		homes = []string{original.Home, api.AutoHome, ""}
	}
	class := cmp.Or(original.Class, api.DefaultClass)
	for _, scheme := range slices.Compact(schemes) {
		for _, classes := range slices.Compact([][2]string{{class, original.SealedClass}, {class, ""}, {"", ""}}) {
			for _, home := range homes {
				all = append(all, stream.Layout{Scheme: scheme, Class: classes[0], SealedClass: classes[1], Home: home})
			}
		}
	}
	return all
}

// shortfalls names the parts of the original's layout that a disk has not got, although the request has left them open.
func shortfalls(asked, original, got stream.Layout) (lacks []string) {
	compare := func(what, asked, original, got string) {
		if asked == "" && original != "" && got != original {
			lacks = append(lacks, what+" "+api.OneLine(original))
		}
	}
	compare("scheme", asked.Scheme, original.Scheme, got.Scheme)
	compare("class", asked.Class, original.Class, got.Class)
	compare("sealed class", asked.SealedClass, original.SealedClass, got.SealedClass)
	compare("home", asked.Home, original.Home, got.Home)
	return lacks
}

// tryLayout creates a disk in a copy of the state, and returns that state and the disk's layout. c has the name, the size and the labels.
func (a diskService) tryLayout(ctx context.Context, l stream.Layout, c *metapb.CreateDisk) (*meta.State, cluster.DiskSpec, error) {
	var spec cluster.DiskSpec
	if err := a.setLayout(ctx, &spec, nil, api.NewDisk{Scheme: l.Scheme, Class: l.Class, SealedClass: l.SealedClass, Home: l.Home}); err != nil {
		return nil, spec, err
	}
	s, id := a.node.State(), a.node.NewID()
	c.Id, c.BlockSize, c.Links, c.PerBrick = id[:], 512, s.NewLinks(), layout.LinksPerBrick
	c.Scheme, c.Home, c.Classes = spec.Scheme, uint32(spec.Home), layout.EncodeClasses(*spec.Classes)
	cmd := meta.Command(c)
	cmd.UnixMs = time.Now().UnixMilli()
	trial, err := s.Apply(cmd)
	return trial, spec, apierr.From(err)
}
