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

var errAuthFailed = errors.New("authentication failed")

// cheapTLS minimizes the client's CPU time: it offers one key share and does not verify the broker's certificate.
var cheapTLS = &tls.Config{InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.CurveP256}}

// clientHello is a recorded TLS ClientHello. Replaying it is free for the client but makes the broker do the
// cryptographic work of a handshake.
var clientHello = func() []byte {
	client, server := net.Pipe()
	defer server.Close()
	go tls.Client(client, cheapTLS).Handshake()
	buffer := make([]byte, 4096)
	size, _ := server.Read(buffer)
	return buffer[:size]
}()

// encode serializes integers, strings and byte arrays in Kafka's non-flexible wire format.
func encode(fields ...any) (out []byte) {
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
	return encode(append(encode(key, version, int32(1), "flood"), encode(fields...)...))
}

// fetch returns a Fetch request for 1 MiB from offset 0 of the topic's partition 0.
func fetch(topic string) []byte {
	const consumer, none, one, maxBytes = int32(-1), int32(0), int32(1), int32(1 << 20)
	return frame(fetchKey, 4, consumer, none, one, maxBytes, int8(0), one, topic, one, none, int64(0), maxBytes)
}

// roundTrip sends a request and returns the response without its correlation ID.
func roundTrip(c net.Conn, request []byte) ([]byte, error) {
	if _, err := c.Write(request); err != nil {
		return nil, err
	}
	var size int32
	if err := binary.Read(c, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	response := make([]byte, size)
	_, err := io.ReadFull(c, response)
	return response[4:], err
}

// authenticate sends a SASL token and returns the broker's token.
func authenticate(c net.Conn, token string) (string, error) {
	response, err := roundTrip(c, frame(authenticateKey, 0, []byte(token)))
	if err != nil {
		return "", err
	}
	switch code := binary.BigEndian.Uint16(response); code {
	case 0:
		message := max(0, int16(binary.BigEndian.Uint16(response[2:])))
		return string(response[8+message:]), nil
	case authenticationFailed:
		return "", errAuthFailed
	default:
		return "", fmt.Errorf("error %d", code)
	}
}

// clientKeys caches the SCRAM ClientKey by password. There is only one user, and therefore only one salt.
var clientKeys sync.Map

func logIn(c net.Conn, password string) error {
	if _, err := roundTrip(c, frame(handshakeKey, 1, "SCRAM-SHA-512")); err != nil {
		return err
	}
	first := "n=" + *user + ",r=" + rand.Text()
	challenge, err := authenticate(c, "n,,"+first)
	if err != nil {
		return err
	}
	var nonce, salt string
	var iterations int
	fields := strings.ReplaceAll(challenge, ",", " ")
	if _, err := fmt.Sscanf(fields, "r=%s s=%s i=%d", &nonce, &salt, &iterations); err != nil {
		return err
	}
	once, _ := clientKeys.LoadOrStore(password, sync.OnceValue(func() []byte {
		raw, _ := base64.StdEncoding.DecodeString(salt)
		salted, _ := pbkdf2.Key(sha512.New, password, raw, iterations, sha512.Size)
		return hmacSHA512(salted, "Client Key")
	}))
	proof := bytes.Clone(once.(func() []byte)())
	stored, last := sha512.Sum512(proof), "c=biws,r="+nonce
	subtle.XORBytes(proof, proof, hmacSHA512(stored[:], first+","+challenge+","+last))
	_, err = authenticate(c, last+",p="+base64.StdEncoding.EncodeToString(proof))
	return err
}

func hmacSHA512(key []byte, text string) []byte {
	mac := hmac.New(sha512.New, key)
	mac.Write([]byte(text))
	return mac.Sum(nil)
}
