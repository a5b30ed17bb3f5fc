package main

import (
	"bytes"
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha512"
	"crypto/subtle"
	"crypto/tls"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
)

const (
	fetchKey, handshakeKey, versionsKey, authenticateKey = 1, 17, 18, 36
	authenticationFailed                                 = 58
)

var errRefused = errors.New("the password is refused")

// The cheapest for this side: one share of a key, and no look at who vouches for the broker.
var cheapTLS = &tls.Config{InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.CurveP256}}

// The first words of a client of TLS. Saying them again costs us nothing, and the broker all the arithmetic of a handshake.
var hello = func() []byte {
	client, server := net.Pipe()
	defer server.Close()
	go tls.Client(client, cheapTLS).Handshake()
	said := make([]byte, 4096)
	size, _ := server.Read(said)
	return said[:size]
}()

// Numbers, texts and bytes as versions without tagged fields have them.
func encoded(fields ...any) (out []byte) {
	for _, field := range fields {
		switch field := field.(type) {
		case string:
			out = append(binary.BigEndian.AppendUint16(out, uint16(len(field))), field...)
		case []byte:
			out = append(binary.BigEndian.AppendUint32(out, uint32(len(field))), field...)
		default:
			out, _ = binary.Append(out, binary.BigEndian, field)
		}
	}
	return out
}

func frame(key, version int16, fields ...any) []byte {
	return encoded(append(encoded(key, version, int32(1), "flood"), encoded(fields...)...))
}

// Asks for a MiB from the beginning of a topic's first partition.
func fetch(topic string) []byte {
	const consumer, none, one, most = int32(-1), int32(0), int32(1), int32(1 << 20)
	return frame(fetchKey, 4, consumer, none, one, most, int8(0), one, topic, one, none, int64(0), most)
}

// The answer behind its correlation id.
func ask(c net.Conn, request []byte) ([]byte, error) {
	if _, err := c.Write(request); err != nil {
		return nil, err
	}
	var size int32
	if err := binary.Read(c, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	answer := make([]byte, size)
	_, err := io.ReadFull(c, answer)
	return answer[4:], err
}

// What the broker says to a token.
func authenticate(c net.Conn, token string) (string, error) {
	answer, err := ask(c, frame(authenticateKey, 0, []byte(token)))
	if err != nil {
		return "", err
	}
	switch code := binary.BigEndian.Uint16(answer); code {
	case 0:
		message := max(0, int16(binary.BigEndian.Uint16(answer[2:])))
		return string(answer[8+message:]), nil
	case authenticationFailed:
		return "", errRefused
	default:
		return "", fmt.Errorf("error %d", code)
	}
}

// SCRAM's client key by password. There is one user, and so one salt.
var keys sync.Map

func logIn(c net.Conn, password string) error {
	if _, err := ask(c, frame(handshakeKey, 1, "SCRAM-SHA-512")); err != nil {
		return err
	}
	first := "n=" + *user + ",r=" + rand.Text()
	challenge, err := authenticate(c, "n,,"+first)
	if err != nil {
		return err
	}
	var nonce, salt string
	var iterations int
	if _, err := fmt.Sscanf(strings.ReplaceAll(challenge, ",", " "), "r=%s s=%s i=%d", &nonce, &salt, &iterations); err != nil {
		return err
	}
	once, _ := keys.LoadOrStore(password, sync.OnceValue(func() []byte {
		raw, _ := base64.StdEncoding.DecodeString(salt)
		salted, _ := pbkdf2.Key(sha512.New, password, raw, iterations, sha512.Size)
		return signed(salted, "Client Key")
	}))
	proof := bytes.Clone(once.(func() []byte)())
	stored, last := sha512.Sum512(proof), "c=biws,r="+nonce
	subtle.XORBytes(proof, proof, signed(stored[:], first+","+challenge+","+last))
	_, err = authenticate(c, last+",p="+base64.StdEncoding.EncodeToString(proof))
	return err
}

func signed(key []byte, text string) []byte {
	mac := hmac.New(sha512.New, key)
	mac.Write([]byte(text))
	return mac.Sum(nil)
}
