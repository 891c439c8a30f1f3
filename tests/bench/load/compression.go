package main

import (
	"fmt"
	"math/rand/v2"

	"github.com/twmb/franz-go/pkg/kgo"
)

var codecs = map[string]kgo.CompressionCodec{
	"none":   kgo.NoCompression(),
	"gzip":   kgo.GzipCompression(),
	"snappy": kgo.SnappyCompression(),
	"lz4":    kgo.Lz4Compression(),
	"zstd":   kgo.ZstdCompression(),
}

// values are sent in turn. With a codec they resemble JSON, and no batch repeats one.
func values(s *settings) [][]byte {
	if s.compression == "none" {
		return [][]byte{noise(s.size)}
	}
	random := rand.New(rand.NewPCG(1, 1))
	all := make([][]byte, max(1, (4<<20)/s.size))
	for index := range all {
		var text []byte
		for len(text) < s.size {
			text = fmt.Appendf(text, `{"order":%d,"status":"shipped","cents":%d},`, random.IntN(1e6), random.IntN(1e4))
		}
		all[index] = text[:s.size]
	}
	return all
}
