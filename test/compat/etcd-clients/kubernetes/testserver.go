// Package testserver stands in for the package of the same name in k8s.io/apiserver, whose tests start an etcd within their own process.
// This one starts SERVER_BINARY, which takes etcd's flags, as a process for each test.
package testserver

import (
	"bufio"
	"fmt"
	"math/rand/v2"
	"net"
	"net/url"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
	storagetesting "k8s.io/apiserver/pkg/storage/testing"
)

const (
	ready       = "ready to serve client requests"
	readyWithin = time.Minute
	// Ends the server if the tests die before it.
	whenInputEnds = `read -r _; kill -9 "$0"`
)

// NewTestConfig holds what a test may change before it starts the server.
func NewTestConfig(t testing.TB) *embed.Config {
	config := embed.NewConfig()
	config.Dir = t.TempDir()
	config.ListenClientUrls = []url.URL{freeURL(t)}
	config.ListenPeerUrls = []url.URL{freeURL(t)}
	return config
}

// RunEtcd starts a server that ends with the test, and gives a client that counts its calls.
func RunEtcd(t testing.TB, config *embed.Config) *kubernetes.Client {
	t.Helper()
	if config == nil {
		config = NewTestConfig(t)
	}
	clientURL, peerURL := config.ListenClientUrls[0].String(), config.ListenPeerUrls[0].String()
	flags := []string{
		"--name=n1", "--data-dir=" + config.Dir,
		"--listen-client-urls=" + clientURL, "--advertise-client-urls=" + clientURL,
		"--listen-peer-urls=" + peerURL, "--initial-advertise-peer-urls=" + peerURL, "--initial-cluster=n1=" + peerURL,
	}
	if interval := config.WatchProgressNotifyInterval; interval > 0 {
		flags = append(flags, "--watch-progress-notify-interval="+interval.String())
	}
	start(t, exec.Command(os.Getenv("SERVER_BINARY"), flags...))
	client, err := kubernetes.New(clientv3.Config{Endpoints: []string{clientURL}, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	recorder := storagetesting.NewKubernetesRecorder(client.Kubernetes)
	client.KV = storagetesting.NewKVRecorder(client.KV, recorder)
	client.Kubernetes = recorder
	return client
}

func start(t testing.TB, server *exec.Cmd) {
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	server.Stdout, server.Stderr = writer, writer
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	writer.Close()
	guard := exec.Command("/bin/sh", "-c", whenInputEnds, strconv.Itoa(server.Process.Pid))
	if _, err := guard.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	if err := guard.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		guard.Process.Kill()
		guard.Wait()
		server.Process.Kill()
		server.Wait()
	})
	serves := make(chan bool, 1)
	var last string
	go func() {
		lines := bufio.NewScanner(reader)
		lines.Buffer(nil, 1<<20)
		for lines.Scan() {
			last = lines.Text()
			if strings.Contains(lines.Text(), ready) {
				select {
				case serves <- true:
				default:
				}
			}
		}
		reader.Close()
		select {
		case serves <- false:
		default:
		}
	}()
	select {
	case isReady := <-serves:
		if !isReady {
			t.Fatalf("the server ended before it served: %s", last)
		}
	case <-time.After(readyWithin):
		t.Fatal("the server does not serve")
	}
}

// freeURL looks below the ports that Linux gives to outgoing connections: none of those can take the port before the server does.
func freeURL(t testing.TB) url.URL {
	for range 200 {
		host := fmt.Sprintf("127.0.0.1:%d", 12_000+rand.IntN(20_000))
		if listener, err := net.Listen("tcp", host); err == nil {
			listener.Close()
			return url.URL{Scheme: "http", Host: host}
		}
	}
	t.Fatal("no port is free")
	panic("unreachable")
}
