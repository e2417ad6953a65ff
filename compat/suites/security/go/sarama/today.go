//go:build !sarama1.19 && !sarama1.26

package main

import (
	"compat/security/task"

	"github.com/IBM/sarama"
)

func init() {
	laterSettings = append(laterSettings, func(config *sarama.Config) {
		// sarama sends SaslHandshake 0 only if it does not ask for the broker's versions.
		if task.Handshake == 0 {
			config.ApiVersionsRequest = false
			config.Version = sarama.DefaultVersion
		}
	})
}
