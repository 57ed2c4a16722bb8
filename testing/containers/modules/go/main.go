// Starts the image that the argument names with Testcontainers' Kafka module, prints its address, and removes it when stdin ends.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"

	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/modules/kafka"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx := context.Background()
	container := must(kafka.Run(ctx, os.Args[1], kafka.WithClusterID("test-cluster")))
	fmt.Println(must(container.Brokers(ctx))[0])
	must(io.Copy(io.Discard, os.Stdin))
	// The module's shell is process 1, and ignores SIGTERM with any image.
	if err := container.Terminate(ctx, testcontainers.StopTimeout(0)); err != nil {
		log.Fatal(err)
	}
}
