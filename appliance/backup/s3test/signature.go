package s3test

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"net/http"
	"regexp"
	"strings"
)

var authorization = regexp.MustCompile(`^AWS4-HMAC-SHA256 Credential=[^/]+/(\d{8})/.*SignedHeaders=([^,]+), ?Signature=(\w+)$`)

// IsSigned reports whether a request that has arrived is signed with SecretKey for a region, by version 4 of Amazon's method.
func IsSigned(r *http.Request, region string) bool {
	m := authorization.FindStringSubmatch(r.Header.Get("Authorization"))
	if m == nil {
		return false
	}
	lines := []string{r.Method, r.URL.EscapedPath(), strings.ReplaceAll(r.URL.Query().Encode(), "+", "%20")}
	for name := range strings.SplitSeq(m[2], ";") {
		value := r.Header.Get(name)
		if name == "host" {
			value = r.Host
		}
		lines = append(lines, name+":"+value)
	}
	request := sha256.Sum256([]byte(strings.Join(append(lines, "", m[2], r.Header.Get("X-Amz-Content-Sha256")), "\n")))
	scope := []string{m[1], region, "s3", "aws4_request"}
	key := []byte("AWS4" + SecretKey)
	for _, text := range append(scope, fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", r.Header.Get("X-Amz-Date"), strings.Join(scope, "/"), request)) {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(text))
		key = mac.Sum(nil)
	}
	return fmt.Sprintf("%x", key) == m[3]
}
