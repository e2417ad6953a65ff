// A ledger in an ordered topic.
//
//	ottla topic create transfers --partitions 12 --set order.view=all-transfers
//	printf 'bank alice 100\nalice bob 70\n' | ledger localhost:9092 book
//	ledger localhost:9092 audit
package main

import (
	"bufio"
	"fmt"
	"log"
	"os"

	"github.com/IBM/sarama"
)

func main() {
	if len(os.Args) != 3 || (os.Args[2] != "book" && os.Args[2] != "audit") {
		log.Fatal("usage: ledger HOST:PORT book|audit")
	}
	config := sarama.NewConfig()
	config.Producer.Idempotent = true // A retry must not book a transfer twice.
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Net.MaxOpenRequests = 1
	client := must(sarama.NewClient(os.Args[1:2], config))
	defer client.Close()
	if os.Args[2] == "book" {
		book(client)
	} else {
		audit(client)
	}
}

// book sends each line "PAYER PAYEE AMOUNT" to the payer's partition.
// It waits for each acknowledgement, so the view has the transfers in this order.
func book(client sarama.Client) {
	producer := must(sarama.NewSyncProducerFromClient(client))
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		payer, _, _ := parse(lines.Text())
		message := &sarama.ProducerMessage{Topic: "transfers", Key: sarama.StringEncoder(payer), Value: sarama.StringEncoder(lines.Text())}
		if _, _, err := producer.SendMessage(message); err != nil {
			log.Fatal(err)
		}
	}
}

// audit replays the view up to its present end. Only the bank may have a negative balance.
func audit(client sarama.Client) {
	end := must(client.GetOffset("all-transfers", 0, sarama.OffsetNewest))
	view := must(must(sarama.NewConsumerFromClient(client)).ConsumePartition("all-transfers", 0, 0))
	balances := map[string]int{}
	for range end { // Without transactions, each offset has a record.
		message := <-view.Messages()
		payer, payee, amount := parse(string(message.Value))
		balances[payer] -= amount
		balances[payee] += amount
		if payer != "bank" && balances[payer] < 0 {
			log.Fatalf("offset %d: %s has a balance of %d", message.Offset, payer, balances[payer])
		}
	}
	fmt.Println(end, "transfers, and no account was overdrawn")
}

func parse(transfer string) (payer, payee string, amount int) {
	if _, err := fmt.Sscan(transfer, &payer, &payee, &amount); err != nil || amount <= 0 {
		log.Fatalf("%q is not PAYER PAYEE AMOUNT with a positive amount", transfer)
	}
	return payer, payee, amount
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
