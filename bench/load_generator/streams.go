package main

// A client library needs more CPU time for a request than a broker does, so on a small machine it would limit the rate.
// Most workloads that run as fast as possible therefore send their requests from one thread, straight to the sockets.

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A stream is a connection that always has the same number of requests in flight.
type stream struct {
	address  string
	inFlight int
	records  int // per request
	next     func() kmsg.Request
	check    func(kmsg.Response) error

	response kmsg.Response
	sent     []time.Time
}

const responseHeaderBytes = 9 // size, correlation ID and an empty list of tagged fields

// drive runs the streams until the workload ends.
func (l *load) drive(streams []*stream) {
	formatter, sockets := kmsg.NewRequestFormatter(kmsg.FormatterClientID("load")), []*os.File{}
	var request []byte
	send := func(i int) {
		s := streams[i]
		body := s.next()
		request = formatter.AppendRequest(request[:0], body, 0)
		s.response, s.sent = body.ResponseKind(), append(s.sent, time.Now())
		must(sockets[i].Write(request))
	}
	for i, s := range streams {
		sockets, s.sent = append(sockets, blocking(must(net.Dial("tcp", s.address)))), nil
		for range s.inFlight {
			send(i)
		}
	}
	l.ok(eachFrame(l.ctx, sockets, func(i int, frame []byte) {
		s := streams[i]
		if l.ok(s.response.ReadFrom(frame[responseHeaderBytes:])) && l.ok(s.check(s.response)) {
			l.done(s.records, s.sent[0])
		}
		s.sent, l.lastResponse = s.sent[1:], append(l.lastResponse[:0], frame...)
		send(i)
	}))
}

// blocking takes a connection away from Go's network poller, which would add system calls.
func blocking(connection net.Conn) *os.File {
	defer connection.Close()
	file := must(connection.(*net.TCPConn).File())
	defer file.Close()
	descriptor := must(syscall.Dup(int(file.Fd())))
	must(0, syscall.SetNonblock(descriptor, false))
	return os.NewFile(uintptr(descriptor), "socket")
}

// eachFrame calls handle with the index of a socket and each frame that arrives on it. It closes all sockets when the
// context ends or one of them fails.
func eachFrame(ctx context.Context, sockets []*os.File, handle func(int, []byte)) error {
	poller := must(syscall.EpollCreate1(0))
	defer syscall.Close(poller)
	for i, socket := range sockets {
		defer socket.Close()
		event := syscall.EpollEvent{Events: syscall.EPOLLIN, Fd: int32(i)}
		must(0, syscall.EpollCtl(poller, syscall.EPOLL_CTL_ADD, int(socket.Fd()), &event))
	}
	events, buffer := make([]syscall.EpollEvent, len(sockets)), make([]byte, 4<<20)
	for ctx.Err() == nil {
		count, _ := syscall.EpollWait(poller, events, 100) // -1 after a signal
		for _, event := range events[:max(count, 0)] {
			socket := sockets[event.Fd]
			filled, err := socket.Read(buffer[:len(buffer)/2])
			fill := func(end int) bool { // waits for the rest of a frame that has begun to arrive
				if end > filled {
					_, err = io.ReadFull(socket, buffer[filled:end])
					filled = end
				}
				return err == nil
			}
			for start := 0; err == nil && start < filled && fill(start+4); {
				end := start + 4 + int(binary.BigEndian.Uint32(buffer[start:]))
				if fill(end) {
					handle(int(event.Fd), buffer[start:end])
				}
				start = end
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}
