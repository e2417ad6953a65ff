// The adapter for paho.golang. adapter.py describes the commands.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"strings"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"
)

type fields map[string]string

func (f fields) qos() byte { return f["qos"][0] - '0' }

var clients = map[string]*paho.Client{}

func main() {
	commands := map[string]func(fields) error{"connect": connect, "publish": publish, "disconnect": disconnect}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		words, f := strings.Split(input.Text(), "\t"), fields{}
		for _, word := range words[1:] {
			name, value, _ := strings.Cut(word, "=")
			f[name] = value
		}
		if err := commands[words[0]](f); err != nil {
			fmt.Printf("error\ttext=%q\n", err)
		} else {
			fmt.Println("ok")
		}
	}
}

func dial(f fields) (net.Conn, error) {
	address := "127.0.0.1:" + f["port"]
	if f["ca"] == "" {
		return net.Dial("tcp", address)
	}
	authority, err := os.ReadFile(f["ca"])
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	return tls.Dial("tcp", address, &tls.Config{RootCAs: roots})
}

func connect(f fields) error {
	connection, err := dial(f)
	if err != nil {
		return err
	}
	client := paho.NewClient(paho.ClientConfig{
		Conn: packets.NewThreadSafeConn(connection),
		OnPublishReceived: []func(paho.PublishReceived) (bool, error){func(received paho.PublishReceived) (bool, error) {
			fmt.Println(line(f["id"], received.Packet))
			return true, nil
		}},
	})
	clients[f["id"]] = client
	request := &paho.Connect{ClientID: f["id"], KeepAlive: 60, CleanStart: f["keep"] == ""}
	if f["keep"] != "" {
		request.Properties = &paho.ConnectProperties{SessionExpiryInterval: paho.Uint32(600)}
	}
	if f["user"] != "" {
		request.Username, request.UsernameFlag = f["user"], true
		request.Password, request.PasswordFlag = []byte(f["password"]), true
	}
	if f["will"] != "" {
		request.WillMessage = &paho.WillMessage{Topic: f["will"], Payload: []byte("gone"), QoS: 1}
	}
	if answer, err := client.Connect(context.Background(), request); err != nil {
		if answer != nil {
			return fmt.Errorf("%w: %s", err, (&packets.Connack{ReasonCode: answer.ReasonCode}).Reason())
		}
		return err
	}
	if f["filters"] == "" {
		return nil
	}
	subscribe := &paho.Subscribe{}
	for _, filter := range strings.Split(f["filters"], ",") {
		subscribe.Subscriptions = append(subscribe.Subscriptions, paho.SubscribeOptions{Topic: filter, QoS: f.qos()})
	}
	_, err = client.Subscribe(context.Background(), subscribe)
	return err
}

func publish(f fields) error {
	for _, payload := range strings.Split(f["payloads"], ",") {
		message := &paho.Publish{Topic: f["topic"], Payload: []byte(payload), QoS: f.qos(), Retain: f["retain"] != ""}
		if f["properties"] != "" {
			message.Properties = &paho.PublishProperties{
				ContentType: "text/plain", ResponseTopic: "answers/7", CorrelationData: []byte("c-17"),
				PayloadFormat: paho.Byte(1), MessageExpiry: paho.Uint32(600),
				User: paho.UserProperties{{Key: "b", Value: "1"}, {Key: "a", Value: "2"}},
			}
		}
		if _, err := clients[f["id"]].Publish(context.Background(), message); err != nil {
			return err
		}
	}
	return nil
}

func disconnect(f fields) error {
	return clients[f["id"]].Disconnect(&paho.Disconnect{})
}

func line(id string, message *paho.Publish) string {
	retain := 0
	if message.Retain {
		retain = 1
	}
	text := fmt.Sprintf("message\tid=%s\ttopic=%s\tpayload=%s\tqos=%d\tretain=%d", id, message.Topic, message.Payload, message.QoS, retain)
	properties := message.Properties
	if properties == nil || properties.ContentType == "" {
		return text
	}
	var user []string
	for _, pair := range properties.User {
		user = append(user, pair.Key+":"+pair.Value)
	}
	if properties.PayloadFormat != nil {
		text += fmt.Sprint("\tutf8=", *properties.PayloadFormat)
	}
	if properties.MessageExpiry != nil {
		text += fmt.Sprint("\texpiry=", *properties.MessageExpiry)
	}
	return text + fmt.Sprintf("\ttype=%s\tresponse=%s\tcorrelation=%s\tuser=%s",
		properties.ContentType, properties.ResponseTopic, properties.CorrelationData, strings.Join(user, " "))
}
