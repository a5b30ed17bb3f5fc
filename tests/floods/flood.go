// Command flood floods a broker on the loopback interface with connections. It prints its counters as JSON for each
// line on standard input, and exits when standard input is closed.
package main

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"encoding/json"
	"errors"
	"flag"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

var (
	port      = flag.Int("port", 0, "port of a SASL_SSL listener on 127.0.0.1")
	user      = flag.String("user", "", "user with read access to the topic")
	password  = flag.String("password", "", "password of the user")
	topic     = flag.String("topic", "", "topic with a few MiB in partition 0")
	addresses = flag.Uint64("addresses", 1, "number of source IP addresses")
	idle      = flag.Int("idle", 0, "connections that authenticate and then stay idle")
	slow      = flag.Int("slow", 0, "connections that send a TLS or SASL handshake at one byte per second")
	unread    = flag.Int("unread", 0, "connections that send requests but never read the responses")
	rate      = flag.Int("rate", 0, "new connections per second")
)

const (
	setupTimeout = 20 * time.Second
	// Maximum number of short-lived connections in progress. At this limit the rate drops, which the counters show.
	maxPendingNew = 2000
	// Maximum number of persistent connections that are making their first connection attempt at the same time.
	maxOpening = 32
)

var (
	counts      = map[string]int{}
	countsMutex sync.Mutex
	dialed      atomic.Uint64
	opening     = make(chan struct{}, maxOpening)
)

func count(name string, delta int) {
	countsMutex.Lock()
	defer countsMutex.Unlock()
	counts[name] += delta
}

func main() {
	flag.Parse()
	go func() {
		maintain("idle", *idle, completeLogin, waitForClose)
		maintain("unread", *unread, verifyLargeFetch, repeat(fetch(*topic)))
		// The broker closes these connections immediately, so they are not counted as a persistent kind.
		maintain("unauthenticated", *unread, handshakeTLS, repeat(frame(versionsKey, 0)))
		maintain("slow", *slow/2, noSetup, drip(clientHello))
		maintain("slow", *slow/2, handshakeTLS, drip(frame(handshakeKey, 1, string(make([]byte, 1000)))))
		count("started", 1)
		openAtRate()
	}()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		countsMutex.Lock()
		json.NewEncoder(os.Stdout).Encode(counts)
		countsMutex.Unlock()
	}
}

// setupFunc performs the first steps on a new connection and returns the connection to use afterward.
type setupFunc func(net.Conn) (net.Conn, error)

func noSetup(c net.Conn) (net.Conn, error) {
	return c, nil
}

func sendClientHello(c net.Conn) (net.Conn, error) {
	_, err := c.Write(clientHello)
	if err == nil {
		_, err = c.Read(make([]byte, 1))
	}
	return c, err
}

func handshakeTLS(c net.Conn) (net.Conn, error) {
	secure := tls.Client(c, cheapTLS)
	return secure, secure.Handshake()
}

func failLogin(c net.Conn) (net.Conn, error) {
	switch err := logIn(tls.Client(c, cheapTLS), "not "+*password); err {
	case nil:
		panic("the broker accepted a wrong password")
	case errAuthFailed:
		return c, nil
	default:
		return c, err
	}
}

func completeLogin(c net.Conn) (net.Conn, error) {
	c = tls.Client(c, cheapTLS)
	return c, logIn(c, *password)
}

// verifyLargeFetch authenticates and checks that the fetch responses, which will be left unread, are large.
func verifyLargeFetch(c net.Conn) (net.Conn, error) {
	c, err := completeLogin(c)
	if err != nil {
		return c, err
	}
	response, err := roundTrip(c, fetch(*topic))
	if err == nil && len(response) < 1<<18 {
		err = errors.New("the fetch response is smaller than 256 KiB")
	}
	return c, err
}

// connect dials from the next source address, runs setup and use, and closes the connection. It reports whether setup
// succeeded.
func connect(setup setupFunc, use func(net.Conn)) bool {
	n := 1<<16 + dialed.Add(1)%*addresses
	from := &net.TCPAddr{IP: net.IPv4(127, byte(n>>16), byte(n>>8), byte(n))}
	socket, err := net.DialTCP("tcp", from, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: *port})
	if err != nil {
		return false
	}
	defer socket.Close()
	// Close with a reset to avoid TIME_WAIT, and use small buffers so that unread data backs up on the broker's side.
	socket.SetLinger(0)
	socket.SetKeepAlive(false)
	socket.SetWriteBuffer(1 << 16)
	socket.SetReadBuffer(1 << 16)
	socket.SetDeadline(time.Now().Add(setupTimeout))
	c, err := setup(socket)
	if err != nil {
		return false
	}
	socket.SetDeadline(time.Time{})
	use(c)
	return true
}

// maintain keeps the given number of connections open, and reconnects each one that the broker closes. It returns once
// every connection's first attempt has started.
func maintain(kind string, connections int, setup setupFunc, use func(net.Conn)) {
	for range connections {
		opening <- struct{}{}
		tried := sync.OnceFunc(func() { <-opening })
		useAndCount := func(c net.Conn) {
			tried()
			count(kind, 1)
			use(c)
			count(kind, -1)
			count(kind+" closed by the broker", 1)
		}
		go func() {
			for {
				next := time.Now().Add(time.Second)
				if !connect(setup, useAndCount) {
					tried()
					count(kind+" rejected", 1)
				}
				time.Sleep(time.Until(next))
			}
		}()
	}
}

func waitForClose(c net.Conn) {
	io.ReadFull(c, make([]byte, 1))
}

func repeat(request []byte) func(net.Conn) {
	batch := bytes.Repeat(request, 100)
	return func(c net.Conn) {
		for {
			if _, err := c.Write(batch); err != nil {
				return
			}
		}
	}
}

func drip(data []byte) func(net.Conn) {
	return func(c net.Conn) {
		for i := range data {
			c.Write(data[i : i+1])
			c.SetReadDeadline(time.Now().Add(time.Second))
			if _, err := c.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
				return
			}
		}
	}
}

// openAtRate opens short-lived connections at the configured rate, cycling through four kinds.
func openAtRate() {
	kinds := []struct {
		name  string
		setup setupFunc
	}{
		{"silent", noSetup},
		{"partial handshake", sendClientHello},
		{"wrong password", failLogin},
		{"authenticated", completeLogin},
	}
	pending, started := make(chan struct{}, maxPendingNew), time.Now()
	for n := 0; *rate > 0; n++ {
		time.Sleep(time.Until(started.Add(time.Duration(n) * time.Second / time.Duration(*rate))))
		pending <- struct{}{}
		go func() {
			kind := kinds[n%len(kinds)]
			counted := func(c net.Conn) (net.Conn, error) {
				count("new", 1)
				return kind.setup(c)
			}
			if !connect(counted, func(net.Conn) { count("new, "+kind.name, 1) }) {
				count("new, rejected", 1)
			}
			<-pending
		}()
	}
}
