// Package task reads the variables of a driver. check.py describes them.
package task

import (
	"crypto/tls"
	"crypto/x509"
	"log"
	"os"
	"strconv"
	"time"
)

var (
	Produces  = os.Getenv("ACTION") == "produce"
	Address   = os.Getenv("ADDRESS")
	Topic     = os.Getenv("TOPIC")
	Group     = os.Getenv("GROUP")
	Mechanism = os.Getenv("MECHANISM")
	Login     = os.Getenv("LOGIN")
	Secret    = os.Getenv("SECRET")
	Handshake = int16(number("HANDSHAKE"))
	Count     = number("COUNT")
	Pause     = time.Duration(number("PAUSE_MS")) * time.Millisecond
)

// TLS returns nil if the task has no TLS.
func TLS() *tls.Config {
	if os.Getenv("CA") == "" {
		return nil
	}
	config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "127.0.0.1"}
	config.RootCAs.AppendCertsFromPEM(Must(os.ReadFile(os.Getenv("CA"))))
	if file := os.Getenv("CERTIFICATE"); file != "" {
		config.Certificates = []tls.Certificate{Must(tls.LoadX509KeyPair(file, os.Getenv("KEY")))}
	}
	return config
}

// Check ends the driver if there is an error.
func Check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// Must is Check for a call that also returns a value.
func Must[T any](value T, err error) T {
	Check(err)
	return value
}

func number(variable string) int { return Must(strconv.Atoi(os.Getenv(variable))) }
