package cli

import (
	"cmp"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

var oidcCommand = group("oidc", "let people log in to the dashboard through OpenID Connect", oidcSetCommand,
	spec{name: "show", usage: "show the settings, and the redirect URLs to register at the provider", flags: nodeFlags(), run: func(c *call) error {
		p, err := c.node().OIDC().Show(c.ctx())
		return show(c, p, err, showProvider)
	}},
	spec{name: "remove", usage: "remove the provider, and end the logins that came through it", flags: nodeFlags(madeTokensFlag),
		run: withRemoval(func(c *call, r api.Removal) error {
			return c.done("removed", "oidc", c.node().OIDC().RemoveWith(c.ctx(), r))
		})})

var oidcSetCommand = spec{
	name: "set", usage: "configure the provider, and the roles of its groups",
	description: `First register petal at the provider as a web application, with the redirect URLs that
"petal auth oidc show" lists. A person gets the highest role of any of their groups, and cannot
log in without one.

Settings that you omit stay as they are. An empty value, such as --viewer-groups "", clears
a list or the CA. If the issuer or the CA changes, give the client secret again.`,
	flags: nodeFlags(
		&cli.StringFlag{Name: "issuer", Usage: "`URL` of the provider, such as https://login.example.com/realms/staff"},
		&cli.StringFlag{Name: "client-id", Usage: "`ID` of petal at the provider"},
		&cli.StringFlag{Name: "client-secret-file", Usage: "read the client secret from `FILE`; - reads standard input"},
		&cli.BoolFlag{Name: "public", Usage: "the client has no secret"},
		&cli.StringSliceFlag{Name: "admin-groups", Usage: "comma-separated `GROUPS` whose members are admins"},
		&cli.StringSliceFlag{Name: "operator-groups", Usage: "comma-separated `GROUPS` whose members are operators"},
		&cli.StringSliceFlag{Name: "creator-groups", Usage: "comma-separated `GROUPS` whose members are creators"},
		&cli.StringSliceFlag{Name: "viewer-groups", Usage: "comma-separated `GROUPS` whose members are viewers"},
		&cli.StringFlag{Name: "groups-claim", Usage: "`CLAIM` that lists a person's groups, such as roles or realm_access.roles", DefaultText: "groups"},
		&cli.StringSliceFlag{Name: "scopes", Usage: "`SCOPES` to request besides openid", DefaultText: "profile, email, and groups if it is offered"},
		&cli.StringFlag{Name: "ca-file", Usage: "trust only the certificate authorities in `FILE` for the provider"},
	),
	run: runOIDCSet,
}

func runOIDCSet(c *call) (err error) {
	list := func(flag string) *[]string { // a group's name may contain spaces
		if !c.IsSet(flag) {
			return nil
		}
		return new(slices.DeleteFunc(append([]string{}, c.StringSlice(flag)...), func(entry string) bool { return entry == "" }))
	}
	change := api.OIDCChange{Issuer: c.String("issuer"), ClientID: c.String("client-id"), Public: c.Bool("public"), GroupsClaim: c.String("groups-claim"),
		AdminGroups: list("admin-groups"), OperatorGroups: list("operator-groups"), CreatorGroups: list("creator-groups"),
		ViewerGroups: list("viewer-groups"), Scopes: list("scopes")}
	if c.IsSet("client-secret-file") {
		if change.ClientSecret, err = c.readSecret("client-secret-file", "the client", false); err != nil {
			return err
		}
	}
	if c.String("ca-file") != "" {
		text, err := smallFile(c, "ca-file")
		if err != nil {
			return err
		}
		change.CA = linesOf(text)
	} else if c.IsSet("ca-file") {
		change.CA = []string{} // unlike nil, this clears the CA
	}
	p, err := c.node().OIDC().Set(c.ctx(), change)
	return show(c, p, err, showProvider)
}

func showProvider(w io.Writer, p api.OIDCProvider) {
	commas := func(list []string) string { return api.OneLine(strings.Join(list, ", ")) }
	lines := []string{"issuer", cmp.Or(p.Issuer, "none")}
	if p.Issuer != "" {
		lines = append(lines, "client id", api.OneLine(p.ClientID), "client secret", yesNo(p.Confidential), "own CA", yesNo(p.OwnCA),
			"scopes", cmp.Or(commas(p.Scopes), "default"), "groups claim", api.OneLine(p.GroupsClaim),
			"admins", orDash(commas(p.AdminGroups)), "operators", orDash(commas(p.OperatorGroups)),
			"creators", orDash(commas(p.CreatorGroups)), "viewers", orDash(commas(p.ViewerGroups)))
	}
	for _, url := range p.RedirectURLs {
		lines = append(lines, "redirect URL", url)
	}
	facts(w, lines...)
}
