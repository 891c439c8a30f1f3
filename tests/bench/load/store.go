package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path"
	"strings"
	"sync"
	"time"
)

// rangeBytes is the size of the chunks that a broker downloads.
const rangeBytes = 8 << 20

// store serves the files below -directory as S3 objects, and delays every request by -delay. It supports GET, PUT, DELETE
// and listings, and checks no signature. The path /requests has the number of requests by method.
func store(ctx context.Context, s *settings) (told, error) {
	root, err := os.OpenRoot(s.directory)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	var lock sync.Mutex
	requests := map[string]int{}
	server := http.Server{Addr: storeAddress(s), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		lock.Lock()
		if r.URL.Path == "/requests" {
			defer lock.Unlock()
			_ = json.NewEncoder(w).Encode(requests) // the client reports a broken response
			return
		}
		requests[r.Method]++
		lock.Unlock()
		time.Sleep(s.delay)
		serveObject(root, w, r)
	})}
	context.AfterFunc(ctx, func() { server.Close() })
	if err := server.ListenAndServe(); err != http.ErrServerClosed {
		return nil, err
	}
	return told{}, nil
}

func storeAddress(s *settings) string { return fmt.Sprintf("127.0.0.1:%d", s.port) }

func serveObject(root *os.Root, w http.ResponseWriter, r *http.Request) {
	name := strings.TrimPrefix(r.URL.Path, "/")
	w.Header().Set("ETag", `"0"`)
	w.Header().Set("Content-Type", "application/octet-stream")
	switch {
	case r.URL.RawQuery == "" && r.Method == http.MethodGet:
		file, err := root.Open(name)
		if err != nil {
			http.Error(w, "<Error><Code>NoSuchKey</Code></Error>", http.StatusNotFound)
			return
		}
		defer file.Close()
		http.ServeContent(w, r, name, time.Time{}, file)
	case r.URL.RawQuery == "" && r.Method == http.MethodPut:
		content := make([]byte, max(r.ContentLength, 0))
		_, err := io.ReadFull(r.Body, content)
		if err == nil {
			err = root.MkdirAll(path.Dir(name), 0o755)
		}
		if err == nil {
			err = root.WriteFile(name, content, 0o644)
		}
		if err != nil {
			http.Error(w, "<Error><Code>InternalError</Code></Error>", http.StatusInternalServerError)
		}
	case r.URL.RawQuery == "" && r.Method == http.MethodDelete:
		_ = root.Remove(name) // S3 reports success for a missing object
		w.WriteHeader(http.StatusNoContent)
	case r.URL.Query().Has("list-type"):
		listObjects(root, w, name, r.URL.Query().Get("prefix"))
	default:
		http.Error(w, "<Error><Code>NotImplemented</Code></Error>", http.StatusNotImplemented)
	}
}

func listObjects(root *os.Root, w io.Writer, bucket, prefix string) {
	entries, _ := fs.ReadDir(root.FS(), path.Join(bucket, prefix)) // a missing directory is an empty prefix
	var objects, prefixes strings.Builder
	for _, entry := range entries {
		if entry.IsDir() {
			fmt.Fprintf(&prefixes, "<CommonPrefixes><Prefix>%s%s/</Prefix></CommonPrefixes>", prefix, entry.Name())
		} else if info, err := entry.Info(); err == nil {
			fmt.Fprintf(&objects, "<Contents><Key>%s%s</Key><Size>%d</Size><LastModified>%s</LastModified></Contents>",
				prefix, entry.Name(), info.Size(), info.ModTime().UTC().Format(time.RFC3339))
		}
	}
	fmt.Fprintf(w, "<ListBucketResult>%s%s</ListBucketResult>", objects.String(), prefixes.String())
}

type objectRange struct {
	name         string
	start, bytes int64
}

// download reads the *.seg objects below -directory from a `store`, in ranges, -clients at a time.
func download(ctx context.Context, s *settings) (told, error) {
	ranges, total, err := objectRanges(s)
	if err != nil {
		return nil, err
	}
	pending := make(chan objectRange, len(ranges))
	for _, next := range ranges {
		pending <- next
	}
	close(pending)
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: s.clients}}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var group sync.WaitGroup
	began := time.Now()
	for range s.clients {
		group.Go(func() {
			buffer := make([]byte, rangeBytes)
			for next := range pending {
				if err := getRange(ctx, client, storeAddress(s), next, buffer); err != nil {
					cancel(err)
					return
				}
			}
		})
	}
	group.Wait()
	took := time.Since(began).Seconds()
	return told{"bytes_per_second": float64(total) / took, "seconds": took}, context.Cause(ctx)
}

func objectRanges(s *settings) (ranges []objectRange, total int64, err error) {
	err = fs.WalkDir(os.DirFS(s.directory), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || path.Ext(name) != ".seg" {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		total += info.Size()
		for start := int64(0); start < info.Size(); start += rangeBytes {
			ranges = append(ranges, objectRange{name, start, min(rangeBytes, info.Size()-start)})
		}
		return nil
	})
	if err == nil && total == 0 {
		err = fmt.Errorf("no objects below %s", s.directory)
	}
	return ranges, total, err
}

func getRange(ctx context.Context, client *http.Client, address string, part objectRange, buffer []byte) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/"+part.name, nil)
	if err != nil {
		return err
	}
	request.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", part.start, part.start+part.bytes-1))
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusPartialContent {
		return fmt.Errorf("%s: HTTP status %s", part.name, response.Status)
	}
	_, err = io.ReadFull(response.Body, buffer[:part.bytes])
	return err
}
