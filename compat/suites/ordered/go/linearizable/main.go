// Reads a JSON list of appends, and prints Porcupine's verdict on whether they form a linearizable log: Ok, Illegal or Unknown.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

// The state is the log's length, and an append returns it. So only one append fits each state, and the search never branches.
var model = porcupine.Model{
	Init: func() any { return 0 },
	Step: func(length, _, offset any) (bool, any) { return offset == length, length.(int) + 1 },
}

func main() {
	var appends []struct {
		Call, Return int64
		Offset       int
	}
	if err := json.NewDecoder(os.Stdin).Decode(&appends); err != nil {
		log.Fatal(err)
	}
	var history []porcupine.Operation
	for _, it := range appends {
		history = append(history, porcupine.Operation{Call: it.Call, Return: it.Return, Output: it.Offset})
	}
	fmt.Println(porcupine.CheckOperationsTimeout(model, history, time.Minute))
}
