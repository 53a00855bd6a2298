package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strings"
	"sync"
	"time"

	awsconfig "github.com/aws/aws-sdk-go-v2/config"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/aws"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"
)

// credentialsTimeout bounds a request for a token or for AWS credentials.
const credentialsTimeout = 10 * time.Second

// kafkaSASL returns the mechanisms that the URL selects: one, or none without a user.
func kafkaSASL(ctx context.Context, u brokerURL) ([]sasl.Mechanism, error) {
	name, user := strings.ToLower(u.take("sasl")), u.User.Username()
	password, _ := u.User.Password()
	switch {
	case name == "oauthbearer":
		return newOAuth(u, user, password)
	case name == "aws-msk-iam":
		return newMSKIAM(ctx, u)
	case name == "" && u.User == nil:
		return nil, u.allow("sasl")
	}
	mechanism, ok := map[string]sasl.Mechanism{
		"plain":         plain.Auth{User: user, Pass: password}.AsMechanism(),
		"scram-sha-256": scram.Auth{User: user, Pass: password}.AsSha256Mechanism(),
		"scram-sha-512": scram.Auth{User: user, Pass: password}.AsSha512Mechanism(),
	}[cmp.Or(name, "plain")]
	if !ok || user == "" {
		return nil, errors.New("sasl must be aws-msk-iam, or with a user plain, scram-sha-256, scram-sha-512 or oauthbearer")
	}
	return []sasl.Mechanism{mechanism}, u.allow("sasl")
}

func newOAuth(u brokerURL, clientID, secret string) ([]sasl.Mechanism, error) {
	if err := u.allow("sasl", "token_url", "scope", "audience", "extension"); err != nil {
		return nil, err
	}
	query := u.Query()
	endpoint, err := url.Parse(query.Get("token_url"))
	if err != nil || endpoint.Scheme != "https" && endpoint.Scheme != "http" || endpoint.Host == "" || clientID == "" || secret == "" {
		return nil, errors.New("oauthbearer needs token_url, and the client ID and secret as the user and password")
	}
	extensions := map[string]string{}
	for _, extension := range query["extension"] {
		name, value, ok := strings.Cut(extension, "=")
		if !ok || name == "" {
			return nil, errors.New("an extension has the form NAME=VALUE")
		}
		extensions[name] = value
	}
	tokens := &tokenCache{config: clientcredentials.Config{
		ClientID: clientID, ClientSecret: secret, TokenURL: endpoint.String(), Scopes: query["scope"],
		EndpointParams: url.Values{"audience": query["audience"]},
	}}
	return []sasl.Mechanism{oauth.Oauth(func(ctx context.Context) (oauth.Auth, error) {
		token, err := tokens.get(ctx)
		return oauth.Auth{Token: token, Extensions: extensions}, err
	})}, nil
}

// tokenCache shares a token for half its lifetime, because Kafka ends a session when its token
// expires. The library's cache would keep a token without a stated lifetime for ever.
type tokenCache struct {
	config clientcredentials.Config
	mu     struct {
		sync.Mutex
		token   string
		renewAt time.Time
	}
}

func (c *tokenCache) get(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, credentialsTimeout)
	defer cancel()
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Now().Before(c.mu.renewAt) {
		return c.mu.token, nil
	}
	token, err := c.config.Token(ctx)
	if rejection, ok := errors.AsType[*oauth2.RetrieveError](err); ok { // its text has the response, which can repeat the secret
		return "", fmt.Errorf("get an OAuth token: HTTP status %d, error %q", rejection.Response.StatusCode, rejection.ErrorCode)
	} else if err != nil {
		return "", fmt.Errorf("get an OAuth token: %w", err)
	}
	c.mu.token, c.mu.renewAt = token.AccessToken, time.Now().Add(time.Until(token.Expiry)/2)
	return c.mu.token, nil
}

func newMSKIAM(ctx context.Context, u brokerURL) ([]sasl.Mechanism, error) {
	if err := u.allow("sasl"); err != nil {
		return nil, err
	}
	if u.Scheme != "kafka+tls" || u.User != nil {
		return nil, errors.New("aws-msk-iam needs the scheme kafka+tls and no user; it uses the AWS SDK's sources of credentials")
	}
	// The Kafka client reads the region from the same two sources.
	if !strings.Contains(u.Hostname(), ".amazonaws.com") && cmp.Or(os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION")) == "" {
		return nil, errors.New("the host's name has no AWS region; set AWS_REGION")
	}
	cfg, err := awsconfig.LoadDefaultConfig(ctx)
	if err != nil {
		return nil, err
	}
	return []sasl.Mechanism{aws.ManagedStreamingIAM(func(ctx context.Context) (aws.Auth, error) {
		ctx, cancel := context.WithTimeout(ctx, credentialsTimeout)
		defer cancel()
		c, err := cfg.Credentials.Retrieve(ctx)
		return aws.Auth{AccessKey: c.AccessKeyID, SecretKey: c.SecretAccessKey, SessionToken: c.SessionToken, UserAgent: "warifu-relay"}, err
	})}, nil
}
