package cluster

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"log"
	"net/http"
	"os"
	"strings"
)

var (
	nodes  = strings.Split(cmp.Or(os.Getenv("COORDINATOR_ENDPOINTS"), "127.0.0.1:2379"), ",")
	scheme = "http"
	header = http.Header{"Content-Type": {"application/json"}}
	secure = &tls.Config{RootCAs: x509.NewCertPool()}
	client = &http.Client{Transport: &http.Transport{TLSClientConfig: secure}}
)

func init() {
	// With X-Coordinator-Stale, a node without a majority sends its last list of endpoints.
	header.Set("X-Coordinator-Stale", "cut-off")
	if token := os.Getenv("COORDINATOR_TOKEN"); token != "" {
		header.Set("Authorization", "Bearer "+token)
	}
	if file := os.Getenv("COORDINATOR_CACERT"); file != "" {
		scheme = "https"
		if pem, err := os.ReadFile(file); err != nil || !secure.RootCAs.AppendCertsFromPEM(pem) {
			log.Fatalln("can't read a certificate from", file)
		}
	}
	if file := os.Getenv("COORDINATOR_CERT"); file != "" {
		certificate, err := tls.LoadX509KeyPair(file, os.Getenv("COORDINATOR_KEY"))
		if err != nil {
			log.Fatal(err)
		}
		secure.Certificates = []tls.Certificate{certificate}
	}
}
