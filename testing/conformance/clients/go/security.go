package main

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"os"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	xdg "github.com/xdg-go/scram"
)

// login says how to log in (testing/conformance/tests/clients/security.rs).
var login struct {
	Ca, Certificate, Key, Mechanism, User, Password, Token string
	IsToken                                                bool
}

// clientID is what a client calls itself.
func clientID() string {
	if id, found := os.LookupEnv("KLAMM_CONFORMANCE_CLIENT_ID"); found {
		return id
	}
	return "klamm-conformance"
}

// secure is what a broker with TLS needs; nil without KLAMM_CONFORMANCE_LOGIN.
func secure() (*tls.Config, error) {
	text, found := os.LookupEnv("KLAMM_CONFORMANCE_LOGIN")
	if !found {
		return nil, nil
	}
	if err := json.Unmarshal([]byte(text), &login); err != nil {
		return nil, err
	}
	roots, err := os.ReadFile(login.Ca)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(roots)
	if login.Certificate != "" {
		pair, err := tls.LoadX509KeyPair(login.Certificate, login.Key)
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}

func franzSecurity() ([]kgo.Opt, error) {
	config, err := secure()
	if config == nil {
		return nil, err
	}
	options := []kgo.Opt{kgo.DialTLSConfig(config)}
	auth := scram.Auth{User: login.User, Pass: login.Password, IsToken: login.IsToken}
	switch login.Mechanism {
	case "PLAIN":
		options = append(options, kgo.SASL(plain.Auth{User: login.User, Pass: login.Password}.AsMechanism()))
	case "OAUTHBEARER":
		options = append(options, kgo.SASL(oauth.Auth{Token: login.Token}.AsMechanism()))
	case "SCRAM-SHA-256":
		options = append(options, kgo.SASL(auth.AsSha256Mechanism()))
	case "SCRAM-SHA-512":
		options = append(options, kgo.SASL(auth.AsSha512Mechanism()))
	}
	return options, nil
}

// saramaScram is the SCRAM that sarama leaves to its users.
type saramaScram struct {
	*xdg.ClientConversation
	hash xdg.HashGeneratorFcn
}

func (s *saramaScram) Begin(user, password, authzID string) error {
	client, err := s.hash.NewClient(user, password, authzID)
	if err == nil {
		s.ClientConversation = client.NewConversation()
	}
	return err
}

type saramaToken struct{}

func (saramaToken) Token() (*sarama.AccessToken, error) {
	return &sarama.AccessToken{Token: login.Token}, nil
}

func saramaSecurity(config *sarama.Config) {
	tls, err := secure()
	if err != nil {
		panic(err)
	}
	if tls == nil {
		return
	}
	config.Net.TLS.Enable, config.Net.TLS.Config = true, tls
	if login.User != "" {
		config.Net.SASL.Enable, config.Net.SASL.Mechanism = true, sarama.SASLMechanism(login.Mechanism)
		config.Net.SASL.User, config.Net.SASL.Password = login.User, login.Password
		hash := map[string]xdg.HashGeneratorFcn{"SCRAM-SHA-256": xdg.SHA256, "SCRAM-SHA-512": xdg.SHA512}[login.Mechanism]
		config.Net.SASL.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &saramaScram{hash: hash} }
		config.Net.SASL.TokenProvider = saramaToken{}
	}
}
