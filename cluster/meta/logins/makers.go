package logins

import (
	"slices"
	"strings"

	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
)

// Maker names who has created an access token: "token NAME", "user NAME", or "oidc NAME" for a person whom the OpenID
// provider has admitted. It is empty for the admin socket, for a login link, and for the tokens from before change.TokenMakers.
//
// Invariant: a maker that is a token or a user exists, so a later one of the same name inherits no valid token.
type Maker string

// The first words of makers.
const (
	byToken  = "token "
	byUser   = "user "
	byOpenID = "oidc "
)

// TokenMaker returns the Maker for an access token.
func TokenMaker(name string) Maker { return Maker(byToken + name) }

// UserMaker returns the Maker for a user.
func UserMaker(name string) Maker { return Maker(byUser + name) }

// MakerOf returns the Maker for the name of a caller of the API. It is empty if nothing can remove that caller.
func MakerOf(caller string) Maker {
	for _, kind := range []string{byToken, byUser, byOpenID} {
		if strings.HasPrefix(caller, kind) {
			return Maker(caller)
		}
	}
	return ""
}

func (m Maker) is(other Maker) bool { return m == other }

func (m Maker) isOpenID() bool { return strings.HasPrefix(string(m), byOpenID) }

// checkMaker refuses a token whose maker was removed while the request was in progress.
func (s *Accounts) checkMaker(a Access) error {
	exists := true
	if name, ok := strings.CutPrefix(string(a.Maker), byToken); ok {
		_, exists = s.access.Find(name)
	} else if name, ok := strings.CutPrefix(string(a.Maker), byUser); ok {
		_, exists = s.people.User(name)
	} else if a.Maker.isOpenID() {
		exists = s.people.OpenID != nil
	}
	if !exists {
		return change.Refuse(change.ErrStale, AccessThing(a.Name), "its maker was removed while the request was in progress", "use another token or login")
	}
	return nil
}

// madeBy returns the tokens whose makers match, followed by those that these tokens have made, and so on.
func (s *Accounts) madeBy(matches func(Maker) bool) (made []Access) {
	rest := s.Access()
	take := func(matches func(Maker) bool) {
		rest = slices.DeleteFunc(rest, func(a Access) bool {
			taken := matches(a.Maker)
			if taken {
				made = append(made, a)
			}
			return taken
		})
	}
	take(matches)
	for i := 0; i < len(made); i++ {
		take(TokenMaker(made[i].Name).is)
	}
	return made
}

// settleMade deals with the tokens of the makers that a command removes. thing names those makers. The tokens that
// stay pass to heir, whose removal then asks for them again.
func (n Edit) settleMade(thing string, removed func(Maker) bool, heir Maker, choice metapb.MadeTokens) error {
	var valid []string
	for _, a := range n.madeBy(removed) {
		if !a.Expired(n.Now()) {
			valid = append(valid, a.Name)
		}
		if choice == metapb.MadeTokens_MADE_TOKENS_REMOVE {
			n.dropAccess(a.Name, ", together with its maker")
		} else if removed(a.Maker) {
			a.Maker = heir
			n.access.Set(a.Name, a)
		}
	}
	switch {
	case len(valid) == 0, choice == metapb.MadeTokens_MADE_TOKENS_REMOVE:
	case choice == metapb.MadeTokens_MADE_TOKENS_KEEP:
		n.Log("access.kept", change.About{}, "kept %s after the removal of the maker", phrase.Named("access token", valid))
	default:
		return change.Refuse(change.ErrInUse, thing, "it is the maker of "+phrase.Named("access token", valid),
			"set --made-tokens to remove or keep; `petal auth token list` shows the maker of each token")
	}
	return nil
}
