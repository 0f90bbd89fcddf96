package people

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"

	"petal/appliance/api"
	"petal/cluster/meta/logins"
	"petal/cluster/phrase"
)

// The limits for talking to a provider. providerTimeout applies to all requests of one step of a login together.
const (
	providerTimeout = 10 * time.Second
	maxAnswer       = 1 << 20 // bytes
	maxGroups       = 64      // for each role
	maxQuote        = 200     // bytes of a provider's text in a message
	maxSkew         = time.Minute
)

// RedirectURL returns the address to which the provider sends people who log in at the given host and port.
func RedirectURL(host string) string {
	return "https://" + strings.TrimSuffix(host, ":443") + RedirectPath
}

func invalid(message, advice string) error {
	return &api.Error{Kind: api.Invalid, Message: message, Advice: advice}
}

// ChangedProvider applies a change to the settings of a provider, and checks the result. It keeps the stored client
// secret only for the same issuer and CA, so that nobody can have it sent elsewhere.
func ChangedProvider(old logins.OpenID, c api.OIDCChange, encrypt func(secret []byte) []byte) (logins.OpenID, error) {
	x := old
	x.Issuer = cmp.Or(strings.TrimSuffix(strings.TrimSpace(c.Issuer), "/.well-known/openid-configuration"), old.Issuer)
	x.ClientID, x.GroupsClaim = cmp.Or(strings.TrimSpace(c.ClientID), old.ClientID), cmp.Or(strings.TrimSpace(c.GroupsClaim), old.GroupsClaim, "groups")
	x.AdminGroups, x.OperatorGroups = changedList(old.AdminGroups, c.AdminGroups), changedList(old.OperatorGroups, c.OperatorGroups)
	x.CreatorGroups, x.ViewerGroups = changedList(old.CreatorGroups, c.CreatorGroups), changedList(old.ViewerGroups, c.ViewerGroups)
	x.Scopes = strings.Fields(strings.Join(changedList(old.Scopes, c.Scopes), " "))
	if c.CA != nil {
		x.CA = []byte(strings.Join(changedList(nil, &c.CA), "\n"))
	}
	secret := strings.TrimSpace(c.ClientSecret)
	switch u, err := url.Parse(x.Issuer); {
	case x.Issuer == "" || x.ClientID == "":
		return x, invalid("OpenID Connect needs an issuer and a client ID", "register petal at the provider, which then shows both")
	case err != nil || u.Scheme != "https" || u.Hostname() == "" || u.User != nil || u.RawQuery+u.Fragment != "":
		return x, invalid("the issuer is not an HTTPS address without a query", "write an address such as https://login.example.com/realms/staff")
	case len(x.Groups()) == 0:
		return x, invalid("no group has a role, so nobody could log in", "name the groups of admins, operators, creators or viewers")
	case max(len(x.AdminGroups), len(x.OperatorGroups), len(x.CreatorGroups), len(x.ViewerGroups), len(x.Scopes)) > maxGroups:
		return x, invalid(fmt.Sprintf("a list has more than %d entries", maxGroups), "combine the groups at the provider")
	case len(x.CA) > 0 && !x509.NewCertPool().AppendCertsFromPEM(x.CA):
		return x, invalid("the CA holds no certificate in PEM", "give the text that begins with -----BEGIN CERTIFICATE-----")
	case bytes.Contains(x.CA, []byte("PRIVATE KEY")):
		return x, invalid("the CA holds a private key", "give only the certificates")
	case c.Public && secret != "":
		return x, invalid("a public client has no secret", "give one of the two")
	case c.Public:
		x.Secret = nil
	case secret != "":
		x.Secret = encrypt([]byte(secret))
	case old.Issuer == "", len(old.Secret) > 0 && (x.Issuer != old.Issuer || !bytes.Equal(x.CA, old.CA)):
		return x, invalid("the client secret is missing",
			"give it whenever the issuer or the CA changes, because petal does not send a stored secret anywhere else; or declare the client public")
	}
	return x, nil
}

// changedList returns old if the change is absent, and otherwise the entries of the change that are not blank.
func changedList(old []string, change *[]string) (out []string) {
	if change == nil {
		return old
	}
	for _, entry := range *change {
		if entry = strings.TrimSpace(entry); entry != "" {
			out = append(out, entry)
		}
	}
	return out
}

// CheckProvider checks that this node reaches the provider. If the provider's own name for itself differs from x.Issuer
// only by a final slash, CheckProvider corrects x.Issuer.
func CheckProvider(ctx context.Context, x *logins.OpenID) error {
	c, ctx, done := newConnection(ctx, x)
	defer done()
	_, err := oidc.NewProvider(ctx, x.Issuer)
	if other, ok := errors.AsType[*oidc.IssuerMismatchError](err); ok && strings.TrimSuffix(other.Discovered, "/") == strings.TrimSuffix(x.Issuer, "/") {
		x.Issuer = other.Discovered
		return nil
	}
	return c.explain(err, "its configuration")
}

// connection carries the requests of one step to a provider. It remembers how they went, because the errors of the
// library quote response bodies, which must not reach a visitor.
type connection struct {
	settings  *logins.OpenID
	transport *http.Transport
	last      atomic.Pointer[exchange]
}

// exchange is the outcome of one request.
type exchange struct {
	err    error
	status int
	skew   time.Duration // how far this node's clock is ahead of the provider's; 0 if that is not known
}

// newConnection returns a context whose OpenID requests use the connection. The caller must call done.
func newConnection(ctx context.Context, x *logins.OpenID) (c *connection, _ context.Context, done func()) {
	secure := &tls.Config{}
	if len(x.CA) > 0 {
		secure.RootCAs = x509.NewCertPool()
		secure.RootCAs.AppendCertsFromPEM(x.CA)
	}
	c = &connection{settings: x,
		transport: &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: secure, DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10}}
	c.last.Store(&exchange{})
	ctx, done = context.WithTimeout(ctx, providerTimeout)
	noRedirect := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse } // it could take the client secret elsewhere
	return c, oidc.ClientContext(ctx, &http.Client{Transport: c, Timeout: providerTimeout, CheckRedirect: noRedirect}), done
}

var errNotTLS = errors.New("it names an address that does not use HTTPS")

func (c *connection) RoundTrip(r *http.Request) (resp *http.Response, err error) {
	if err = errNotTLS; r.URL.Scheme == "https" {
		resp, err = c.transport.RoundTrip(r)
	}
	if err != nil {
		c.last.Store(&exchange{err: err})
		return nil, err
	}
	outcome := &exchange{status: resp.StatusCode}
	if date, err := http.ParseTime(resp.Header.Get("Date")); err == nil {
		outcome.skew = time.Since(date)
	}
	c.last.Store(outcome)
	resp.Body = http.MaxBytesReader(nil, resp.Body, maxAnswer)
	return resp, nil
}

// explain converts the error of a request for the given thing into an *api.Error. It returns nil for nil.
func (c *connection) explain(err error, thing string) error {
	if err == nil {
		return nil
	}
	last, advice := c.last.Load(), "check the issuer with `petal auth oidc show`; passwords and tokens work without the provider"
	var (
		other    *oidc.IssuerMismatchError
		outdated x509.CertificateInvalidError
		errno    syscall.Errno
	)
	why := "does not answer as an OpenID provider"
	switch {
	case errors.As(err, &other):
		why, advice = fmt.Sprintf("calls itself %q", api.Excerpt(other.Discovered, maxQuote)), "the issuer must be exactly that text"
	case errors.Is(last.err, errNotTLS):
		why, advice = "names an address that does not use HTTPS", "correct the provider's public address"
	case errors.As(last.err, &outdated) && outdated.Reason == x509.Expired:
		why, advice = "has a certificate that is not valid at "+clock(time.Now()), "correct this node's clock, or renew the provider's certificate"
	case errors.As(last.err, new(*tls.CertificateVerificationError)):
		why, advice = "has a certificate that this node does not trust", "check the host name, or give the provider's CA with `petal auth oidc set --ca-file`"
	case errors.As(last.err, new(*net.DNSError)):
		why = "cannot be reached from this node: its name could not be resolved"
	case errors.As(last.err, &errno):
		why = "cannot be reached from this node: " + errno.Error()
	case errors.Is(err, context.DeadlineExceeded), errors.Is(last.err, context.DeadlineExceeded):
		why = fmt.Sprintf("did not answer this node within %v", providerTimeout)
	case last.status >= http.StatusMultipleChoices:
		why = fmt.Sprintf("answered the request for %s with %d %s", thing, last.status, http.StatusText(last.status))
	}
	return &api.Error{Kind: api.Unavailable, Message: "the OpenID provider " + c.settings.Issuer + " " + why, Advice: advice}
}

// explainToken converts the reason why an ID token is not valid into an *api.Error.
func (c *connection) explainToken(err error) error {
	last := c.last.Load()
	if last.err != nil || last.status != http.StatusOK {
		return c.explain(err, "its keys")
	}
	const advice = "correct the clock of this node or of the provider, for example with NTP"
	if last.skew.Abs() > maxSkew {
		direction := "behind"
		if last.skew > 0 {
			direction = "ahead of"
		}
		return unauthorized(fmt.Sprintf("the provider's answer is not valid, and this node's clock is %s %s the provider's",
			phrase.Duration(last.skew.Abs().Round(time.Minute)), direction), advice)
	}
	if expired, ok := errors.AsType[*oidc.TokenExpiredError](err); ok {
		return &api.Error{Kind: api.Unauthorized, Advice: advice,
			Message: fmt.Sprintf("the provider's answer expired at %s, and this node's clock shows %s", clock(expired.Expiry), clock(time.Now()))}
	}
	return &api.Error{Kind: api.Unauthorized, Message: "the provider's answer is not valid: " + api.Excerpt(err.Error(), maxQuote),
		Advice: "check the settings with `petal auth oidc show`"}
}

// roleOf returns the highest role that the settings give to any of the groups, or "".
func roleOf(x *logins.OpenID, groups []string) api.Role {
	member := func(name string) bool { return slices.Contains(groups, name) }
	switch {
	case slices.ContainsFunc(x.AdminGroups, member):
		return api.Admin
	case slices.ContainsFunc(x.OperatorGroups, member):
		return api.Operator
	case slices.ContainsFunc(x.CreatorGroups, member):
		return api.Creator
	case slices.ContainsFunc(x.ViewerGroups, member):
		return api.Viewer
	}
	return ""
}
