//go:build !sarama1.19

package main

import (
	"compat/security/task"

	"github.com/IBM/sarama"
	"github.com/xdg-go/scram"
)

func init() {
	laterSettings = append(laterSettings, func(config *sarama.Config) {
		config.Net.SASL.Mechanism = sarama.SASLMechanism(task.Mechanism)
		config.Net.SASL.Version = task.Handshake
		config.Net.SASL.TokenProvider = givenToken{}
		config.Net.SASL.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &conversation{} }
	})
}

type givenToken struct{}

func (givenToken) Token() (*sarama.AccessToken, error) {
	return &sarama.AccessToken{Token: task.Secret}, nil
}

// conversation supplies SCRAM, which sarama leaves to the application.
type conversation struct{ *scram.ClientConversation }

func (c *conversation) Begin(user, password, actsAs string) error {
	hashes := map[string]scram.HashGeneratorFcn{"SCRAM-SHA-256": scram.SHA256, "SCRAM-SHA-512": scram.SHA512}
	c.ClientConversation = task.Must(hashes[task.Mechanism].NewClient(user, password, actsAs)).NewConversation()
	return nil
}
