package main

import (
	"bytes"
	"context"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/mem"
)

// gRPC: one stream of bare bytes, without protobuf, with buffers as large as the limit's and
// windows that do not hold it up.

const grpcWindow = 4 << 20

// grpcBytes is the codec of *[]byte.
type grpcBytes struct{}

func (grpcBytes) Name() string { return "bytes" }

func (grpcBytes) Marshal(v any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.SliceBuffer(bytes.Clone(*v.(*[]byte)))}, nil // it is written after SendMsg has returned
}

func (grpcBytes) Unmarshal(data mem.BufferSlice, v any) error {
	data.CopyTo(*v.(*[]byte))
	return nil
}

func init() {
	addRole("link.receiver.grpc", func(job linkJob, emit func(any)) error {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return err
		}
		m := newLinkMeter(job)
		receive := func(_ any, stream grpc.ServerStream) error {
			b := make([]byte, linkSize)
			for {
				if err := stream.RecvMsg(&b); err != nil {
					return err
				}
				m.take(b)
			}
		}
		go grpc.NewServer(grpc.UnknownServiceHandler(receive), grpc.ForceServerCodecV2(grpcBytes{}), grpc.ReadBufferSize(128<<10),
			grpc.StaticStreamWindowSize(grpcWindow), grpc.StaticConnWindowSize(grpcWindow)).Serve(l)
		emit(l.Addr().String())
		emit(m.result())
		rest()
		return nil
	})
	addRole("link.sender.grpc", func(job linkJob, _ func(any)) error {
		c, err := grpc.NewClient("passthrough:///"+job.Addr, grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithWriteBufferSize(bareBuffer), grpc.WithDisableRetry(), grpc.WithNoProxy())
		if err != nil {
			return err
		}
		stream, err := c.NewStream(context.Background(), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/bench/link", grpc.ForceCodecV2(grpcBytes{}))
		if err != nil {
			return err
		}
		var message []byte
		if err := linkSend(job, func(b []byte) error { message = b; return stream.SendMsg(&message) }); err != nil {
			return err
		}
		rest()
		return nil
	})
}
