// The drivers of franz-go and Sarama for tests/availability, whose clients.py describes the input and the output.
package main

import (
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"strings"
	"time"
)

const pause = 250 * time.Millisecond

type client struct {
	bootstrap   []string
	topic, name string
	partitions  int32
}

// A client that fails is replaced by a new one.
var roles = map[string]func(client) error{
	"franz-go write":       franzWrite,
	"franz-go group":       franzGroup,
	"franz-go transaction": franzTransaction,
	"sarama write":         saramaWrite,
	"sarama group":         saramaGroup,
	"sarama transaction":   saramaTransaction,
}

func (c client) report(partition int32) { fmt.Println(c.name, partition) }

// The value is random, because franz-go compresses by default.
func value() []byte {
	bytes := make([]byte, 2000)
	rand.Read(bytes)
	return bytes
}

func main() {
	for {
		var role string
		c := client{bootstrap: strings.Split(os.Args[2], ","), topic: os.Args[3]}
		if _, err := fmt.Scanln(&role, &c.name, &c.partitions); err != nil {
			return
		}
		go func() {
			for range time.Tick(pause) {
				log.Println(c.name, role, roles[os.Args[1]+" "+role](c))
			}
		}()
	}
}
