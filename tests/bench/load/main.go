// load puts one kind of load on a cluster that speaks the Kafka protocol, and prints what it saw as one line of JSON.
// Queues may be RabbitMQ's as well: -brokers amqp://USER:PASSWORD@HOST:PORT,...
// `pass` also takes an existing queue at stomp://, pubsub:// or sb:// (Service Bus), each followed by HOST:PORT.
//
//	load wait    until -nodes brokers are in the metadata
//	load create  makes -topic, and waits until each of its partitions has a leader
//	load delete  removes -topic
//	load produce as fast as it goes, -records in all from -clients, or for -duration
//	load consume -records from the start of -topic, by each of -clients
//	load offer   -rate records a second for -seconds from -clients, whatever becomes of them
//	load sync    -clients producers that each wait for one record, for -seconds, while -groups consumer groups read
//	load batches -clients producers that each wait for a batch of -records, for -seconds
//	load post    the same through the REST API
//	load login   -clients log in at once
//	load put     -records jobs into the queue -topic
//	load take    -records jobs out of it, done by -clients workers
//	load pass    both at once
//	load jobs    -rate jobs a second for -seconds, to -clients workers
//	load led     until others than the broker -without lead all of -partitions of -topic
//	load first   until the cluster acknowledges a record in every partition of -topic (-create makes it)
//	load store   serves -directory as an S3 server on -port, with a -delay for each request
//	load download reads the objects below -directory from that server, -clients ranges at a time
//	load schemas writes -records schemas to -topic, as a schema registry would
//	load register registers schemas at -http, one at a time, for -seconds
//	load get     requests -path from -http on -clients connections, for -seconds
//	load declare creates or purges -partitions AMQP queues, named -topic and a number, with the arguments in -config
//	load temporary declares, uses and deletes temporary AMQP queues on -clients connections, for -seconds
//	load receive until the AMQP queue -topic delivers a message
//	load sqs     sends, receives and deletes batches of -records in the SQS queue -topic, on -clients connections
//	load populate creates -topics topics, named -topic and a number, each with -records records and a consumer group
//	load survey  reads the settings, records and committed offsets of those topics
//	load clear   deletes those topics and groups
//	load list    lists all topics, or with -config=groups all groups, for -seconds
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"
)

// settings are what the command line says; not every mode needs all of them.
type settings struct {
	brokers     string
	nodes       int
	topic       string
	topics      int
	partitions  int
	rf          int
	without     int
	records     int
	size        int
	linger      time.Duration
	batch       int
	compression string
	buffer      int
	clients     int
	groups      int
	keys        int
	rate        float64
	seconds     float64
	duration    time.Duration
	limit       time.Duration
	read        bool
	windows     bool
	connect     bool
	create      bool
	config      string
	ca          string
	user        string
	password    string
	directory   string
	port        int
	delay       time.Duration
	http        string
	path        string
	schema      int
}

// told is printed as JSON.
type told map[string]any

var modes = map[string]func(context.Context, *settings) (told, error){
	"wait":     wait,
	"create":   create,
	"delete":   remove,
	"produce":  produce,
	"consume":  consume,
	"offer":    offer,
	"sync":     produceSync,
	"batches":  kafkaBatches,
	"post":     restBatches,
	"first":    first,
	"led":      led,
	"login":    login,
	"put":      put,
	"take":     take,
	"pass":     pass,
	"jobs":     jobs,
	"store":    store,
	"download": download,
	"schemas":  loadSchemas,
	"register": register,
	"get":      get,

	"declare":   declare,
	"temporary": temporary,
	"receive":   receive,
	"sqs":       sqsCycles,

	"populate": populate,
	"survey":   survey,
	"clear":    clearTopics,
	"list":     list,
}

func parse() (string, *settings) {
	s := &settings{}
	flags := flag.NewFlagSet("load MODE", flag.ExitOnError)
	flags.StringVar(&s.brokers, "brokers", "127.0.0.1:9092", "bootstrap servers")
	flags.IntVar(&s.nodes, "nodes", 3, "brokers to wait for")
	flags.StringVar(&s.ca, "ca", "", "speak TLS, and trust this authority's certificate (a PEM file)")
	flags.StringVar(&s.user, "user", "", "who logs in, by PLAIN")
	flags.StringVar(&s.password, "password", "", "of that user")
	flags.StringVar(&s.topic, "topic", "load", "topic")
	flags.IntVar(&s.topics, "topics", 1, "of `populate`, `survey` and `clear`")
	flags.IntVar(&s.partitions, "partitions", 6, "partitions of the topic")
	flags.IntVar(&s.rf, "rf", 3, "replication factor of a topic that is created")
	flags.IntVar(&s.without, "without", -1, "led counts no partition that this broker leads")
	flags.IntVar(&s.records, "records", 1_000_000, "records to produce or consume")
	flags.IntVar(&s.size, "size", 1024, "bytes of a value")
	flags.DurationVar(&s.linger, "linger", 5*time.Millisecond, "how long producers collect a batch")
	flags.IntVar(&s.batch, "batch", 128<<10, "bytes of a batch at most")
	flags.StringVar(&s.compression, "compression", "none", "codec of batches: none, gzip, snappy, lz4 or zstd")
	flags.IntVar(&s.buffer, "buffer", 32<<20, "bytes that each client of `offer`, or of `produce` with -duration, buffers at most")
	flags.IntVar(&s.clients, "clients", 1, "producing or consuming clients, or workers of a queue")
	flags.IntVar(&s.groups, "groups", 0, "consumer groups that read during `produce`, `sync` or `offer`")
	flags.IntVar(&s.keys, "keys", 0, "`produce` gives each record one of this many keys, at random")
	flags.Float64Var(&s.rate, "rate", 1000, "records a second of all clients of `offer`")
	flags.Float64Var(&s.seconds, "seconds", 10, "how long `offer` or `sync` goes on")
	flags.DurationVar(&s.duration, "duration", 0, "`produce` sends for this time and ignores -records")
	flags.DurationVar(&s.limit, "limit", 10*time.Minute, "give up after this time")
	flags.BoolVar(&s.read, "read", false, "`offer` also reads, and tells when records were seen")
	flags.BoolVar(&s.windows, "windows", false, "`offer` tells each second apart")
	flags.BoolVar(&s.connect, "connect", false, "each client of `offer` first writes an unmeasured record to each of -partitions")
	flags.BoolVar(&s.create, "create", false, "`first` creates the topic")
	flags.StringVar(&s.config, "config", "", "settings of a topic that is created: NAME=VALUE,...")
	flags.StringVar(&s.directory, "directory", "", "holds the buckets of `store`")
	flags.IntVar(&s.port, "port", 9000, "of `store`, on 127.0.0.1")
	flags.DurationVar(&s.delay, "delay", 0, "added to each request to `store`")
	flags.StringVar(&s.http, "http", "127.0.0.1:9292", "a broker's HTTP port")
	flags.StringVar(&s.path, "path", "/healthz", "of `get`; a final /N is a random number up to -records")
	flags.IntVar(&s.schema, "schema", 0, "a schema id, with which the values of `produce` begin")
	if len(os.Args) < 2 || modes[os.Args[1]] == nil {
		fmt.Fprintln(os.Stderr, "load: the first word is one of wait, create, delete, produce, consume, offer, sync, batches, post, first, login, put, take, pass, jobs, store, download, schemas, register, get, declare, temporary, receive, sqs, populate, survey, clear, list")
		flags.PrintDefaults()
		os.Exit(2)
	}
	_ = flags.Parse(os.Args[2:]) // ends the program on errors
	if flags.NArg() > 0 {
		fail(fmt.Errorf("unknown word %q", flags.Arg(0)))
	}
	if s.size < stampBytes || s.clients < 1 || s.partitions < 1 || s.rate <= 0 {
		fail(fmt.Errorf("-size is at least %d, -clients and -partitions 1, -rate more than 0", stampBytes))
	}
	if s.groups < 0 {
		fail(fmt.Errorf("-groups must not be negative, but is %d", s.groups))
	}
	if s.connect && s.groups > 0 {
		fail(fmt.Errorf("-groups needs an empty topic, so it cannot be combined with -connect"))
	}
	if _, known := codecs[s.compression]; !known {
		fail(fmt.Errorf("unknown codec %q", s.compression))
	}
	return os.Args[1], s
}

func (s *settings) seeds() []string { return strings.Split(s.brokers, ",") }

func (s *settings) isRabbit() bool { return strings.HasPrefix(s.brokers, "amqp://") }

func fail(err error) {
	fmt.Fprintln(os.Stderr, "load:", err)
	os.Exit(1)
}

// cpuSeconds is what this process spent.
func cpuSeconds() float64 {
	var used syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &used) // cannot fail for the process itself
	return time.Duration(used.Utime.Nano() + used.Stime.Nano()).Seconds()
}

func main() {
	mode, s := parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, s.limit)
	defer cancel()
	found, err := modes[mode](ctx, s)
	if err != nil {
		fail(fmt.Errorf("%s: %w", mode, err))
	}
	line, err := json.Marshal(found)
	if err != nil {
		fail(err)
	}
	fmt.Println(string(line))
}
