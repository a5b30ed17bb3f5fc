// Floods a broker on the loopback. For each line on its standard input it prints its counts as JSON, and ends with that input.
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
	port      = flag.Int("port", 0, "of a SASL_SSL listener at 127.0.0.1")
	user      = flag.String("user", "", "who may read the topic")
	password  = flag.String("password", "", "the user's")
	topic     = flag.String("topic", "", "one with some MiB in its first partition")
	addresses = flag.Uint64("addresses", 1, "from so many the connections come")
	idle      = flag.Int("idle", 0, "connections that log in, and say no more")
	slow      = flag.Int("slow", 0, "connections that say a byte a second of TLS or of SASL")
	unread    = flag.Int("unread", 0, "connections that ask, and read no answer")
	rate      = flag.Int("rate", 0, "new connections a second")
)

const (
	patience = 20 * time.Second
	// New connections that are under way. Beyond it the rate falls, which the counts show.
	mostNew = 2000
	// Lasting connections that are being made.
	mostOpening = 32
)

var (
	counts   = map[string]int{}
	counting sync.Mutex
	dialed   atomic.Uint64
	opening  = make(chan struct{}, mostOpening)
)

func count(what string, more int) {
	counting.Lock()
	defer counting.Unlock()
	counts[what] += more
}

func main() {
	flag.Parse()
	go func() {
		keep("idle", *idle, loggedIn, untilClosed)
		keep("unread", *unread, reading, repeat(fetch(*topic)))
		// The broker ends these at once, so they do not count among those that last.
		keep("strangers", *unread, encrypted, repeat(frame(versionsKey, 0)))
		keep("slow", *slow/2, bare, drip(hello))
		keep("slow", *slow/2, encrypted, drip(frame(handshakeKey, 1, string(make([]byte, 1000)))))
		count("begun", 1)
		arrive()
	}()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		counting.Lock()
		json.NewEncoder(os.Stdout).Encode(counts)
		counting.Unlock()
	}
}

// How far a connection goes at once. Returns what is spoken through from then on.
type beginning func(net.Conn) (net.Conn, error)

func bare(c net.Conn) (net.Conn, error) {
	return c, nil
}

func greeted(c net.Conn) (net.Conn, error) {
	_, err := c.Write(hello)
	if err == nil {
		_, err = c.Read(make([]byte, 1))
	}
	return c, err
}

func encrypted(c net.Conn) (net.Conn, error) {
	secure := tls.Client(c, cheapTLS)
	return secure, secure.Handshake()
}

func refused(c net.Conn) (net.Conn, error) {
	switch err := logIn(tls.Client(c, cheapTLS), "not "+*password); err {
	case nil:
		panic("a wrong password is taken")
	case errRefused:
		return c, nil
	default:
		return c, err
	}
}

func loggedIn(c net.Conn) (net.Conn, error) {
	c = tls.Client(c, cheapTLS)
	return c, logIn(c, *password)
}

// Has seen that the answers are large which it will not read.
func reading(c net.Conn) (net.Conn, error) {
	c, err := loggedIn(c)
	if err != nil {
		return c, err
	}
	answer, err := ask(c, fetch(*topic))
	if err == nil && len(answer) < 1<<18 {
		err = errors.New("the answer is small")
	}
	return c, err
}

// One connection from the next address, from its beginning to its end. Returns whether it came so far as to be used.
func connect(begin beginning, use func(net.Conn)) bool {
	n := 1<<16 + dialed.Add(1)%*addresses
	from := &net.TCPAddr{IP: net.IPv4(127, byte(n>>16), byte(n>>8), byte(n))}
	socket, err := net.DialTCP("tcp", from, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: *port})
	if err != nil {
		return false
	}
	defer socket.Close()
	// No port is left waiting, and little of what is not read stays on this side.
	socket.SetLinger(0)
	socket.SetKeepAlive(false)
	socket.SetWriteBuffer(1 << 16)
	socket.SetReadBuffer(1 << 16)
	socket.SetDeadline(time.Now().Add(patience))
	c, err := begin(socket)
	if err != nil {
		return false
	}
	socket.SetDeadline(time.Time{})
	use(c)
	return true
}

// Keeps so many connections, each made again when the broker has closed it. Returns when each has been tried.
func keep(kind string, many int, begin beginning, use func(net.Conn)) {
	for range many {
		opening <- struct{}{}
		tried := sync.OnceFunc(func() { <-opening })
		held := func(c net.Conn) {
			tried()
			count(kind, 1)
			use(c)
			count(kind, -1)
			count(kind+" closed by the broker", 1)
		}
		go func() {
			for {
				next := time.Now().Add(time.Second)
				if !connect(begin, held) {
					tried()
					count(kind+" turned away", 1)
				}
				time.Sleep(time.Until(next))
			}
		}()
	}
}

func untilClosed(c net.Conn) {
	io.ReadFull(c, make([]byte, 1))
}

func repeat(request []byte) func(net.Conn) {
	many := bytes.Repeat(request, 100)
	return func(c net.Conn) {
		for {
			if _, err := c.Write(many); err != nil {
				return
			}
		}
	}
}

func drip(words []byte) func(net.Conn) {
	return func(c net.Conn) {
		for at := range words {
			c.Write(words[at : at+1])
			c.SetReadDeadline(time.Now().Add(time.Second))
			if _, err := c.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
				return
			}
		}
	}
}

// New connections by the clock, of each kind in turn.
func arrive() {
	kinds := []struct {
		name  string
		begin beginning
	}{{"silent", bare}, {"half a handshake", greeted}, {"wrong password", refused}, {"logged in", loggedIn}}
	underWay, began := make(chan struct{}, mostNew), time.Now()
	for n := 0; *rate > 0; n++ {
		time.Sleep(time.Until(began.Add(time.Duration(n) * time.Second / time.Duration(*rate))))
		underWay <- struct{}{}
		go func() {
			kind := kinds[n%len(kinds)]
			counted := func(c net.Conn) (net.Conn, error) {
				count("new", 1)
				return kind.begin(c)
			}
			if !connect(counted, func(net.Conn) { count("new, "+kind.name, 1) }) {
				count("new, turned away", 1)
			}
			<-underWay
		}()
	}
}
