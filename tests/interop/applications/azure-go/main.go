// The arguments are the connection strings of three brokers. service_bus.py describes the other input and output.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"reflect"
	"runtime/debug"
	"strings"
	"time"
)

var (
	addresses = os.Args[1:]
	input     = bufio.NewScanner(os.Stdin)
	// ctx limits the time of the current check.
	ctx context.Context
)

func ask(request string) []string {
	fmt.Println(request)
	input.Scan()
	return strings.Fields(input.Text())
}

func ok(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	ok(err)
	return value
}

func errorOf[T any](_ T, err error) error {
	return err
}

func expect(actual, expected any) {
	if !reflect.DeepEqual(actual, expected) {
		panic(fmt.Sprintf("%#v, expected %#v", actual, expected))
	}
}

func fails(err error, text string) {
	if err == nil || !strings.Contains(err.Error(), text) {
		panic(fmt.Sprintf("the error is %v, expected %s", err, text))
	}
}

func check(name string, scenario func()) {
	var cancel context.CancelFunc
	ctx, cancel = context.WithTimeout(context.Background(), 100*time.Second)
	defer cancel()
	defer func() {
		if failure := recover(); failure != nil {
			debug.PrintStack()
			fmt.Printf("FAIL %s: %s\n", name, strings.Join(strings.Fields(fmt.Sprint(failure)), " "))
		} else {
			fmt.Printf("pass %s\n", name)
		}
	}()
	scenario()
}

func main() {
	check("the administration client creates the entities", administration)
	check("locks and dead letters", locksAndDeadLetters)
	check("scheduling and deferral", schedulingAndDeferral)
	check("topics, forwarding and rule actions", topics)
	check("Event Hubs: properties, positions and epochs", eventHubs)
	check("a session survives its leader", sessionsAcrossAFailover)
	check("Event Hubs: sending and receiving after a broker has died", eventHubsAfterAFailover)
	fmt.Println("done")
}
