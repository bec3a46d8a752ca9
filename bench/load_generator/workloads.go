package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// All producers are idempotent and use acks=all. At a fixed rate, a slower broker receives larger batches, which lowers
// its CPU time per record, so compare that figure together with the latencies.
var workloads = []struct {
	name  string
	start func(*load)
}{
	{"small", small},
	{"keyed", keyed},
	{"fanout", fanout},
	{"commit", commit},
	{"share", share},
	{"plain_lz4", bulk("delete", kgo.Lz4Compression())},
	{"compacted_lz4", bulk("compact", kgo.Lz4Compression())},
	{"compacted_zstd", bulk("compact", kgo.ZstdCompression())},
}

// small: 64 producers, each with one record of 100 B in flight, 16 partitions. Latency ends at the acknowledgement.
func small(l *load) {
	l.create(16, "delete")
	for i := range int32(64) {
		c, value := l.client(kgo.RecordPartitioner(kgo.ManualPartitioner())), make([]byte, 100)
		l.repeat(func() bool {
			began := time.Now()
			if l.ok(c.ProduceSync(l.ctx, &kgo.Record{Partition: i % 16, Value: value}).FirstErr()) {
				l.done(1, began)
			}
			return true
		})
	}
}

// keyed: 10,000 records of 1 KiB a second, random keys, 100 partitions; 4 producers with linger 1 ms, 4 consumers at the
// end of the log. Latency runs from the scheduled send time of a record until it is consumed.
func keyed(l *load) {
	l.create(100, "delete")
	for i := range int32(4) {
		l.tail(l.client(l.partitions(25*i, 25)))
		l.produceAtRate(l.client(kgo.ProducerLinger(time.Millisecond)), 2500, 1024)
	}
}

// fanout: 200 records of 100 B a second into one partition, read by each of 50 consumers. Deliveries are counted.
func fanout(l *load) {
	l.create(1, "delete")
	for range 50 {
		l.tail(l.client(l.partitions(0, 1)))
	}
	l.produceAtRate(l.client(), 200, 100)
}

// commit: 16 consumers, each in its own classic group, read a backlog and commit after every record. Latency is the
// duration of the commit.
func commit(l *load) {
	l.create(1, "delete")
	l.backlog(l.client(kgo.ProducerLinger(5*time.Millisecond), kgo.ProducerBatchMaxBytes(16<<10)), 500_000)
	for i := range 16 {
		c := l.client(kgo.ConsumerGroup(fmt.Sprint(l.topic, "-", i)), kgo.ConsumeTopics(l.topic), kgo.DisableAutoCommit(),
			kgo.FetchMaxPartitionBytes(16<<10))
		l.repeat(func() bool {
			fetches := c.PollRecords(l.ctx, 1)
			began := time.Now()
			if !l.ok(fetches.Err()) || fetches.Empty() || !l.ok(c.CommitRecords(l.ctx, fetches.Records()...)) {
				return false
			}
			l.done(1, began)
			return true
		})
	}
}

// share: 2,000 records of 100 B a second into 4 partitions, acquired and accepted by 8 members of a share group.
func share(l *load) {
	l.create(4, "delete")
	for range 8 {
		l.tail(l.client(kgo.ShareGroup(l.topic), kgo.ConsumeTopics(l.topic),
			kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) { l.ok(results.Error()) })))
	}
	l.produceAtRate(l.client(), 2000, 100)
}

// bulk: one producer sends keyed JSON of 100 B as fast as it can, in compressed batches of 64 KiB, to 6 partitions.
// On a compacted topic the broker must check that each record has a key. Latency ends at the acknowledgement.
func bulk(policy string, codec kgo.CompressionCodec) func(*load) {
	return func(l *load) {
		l.create(6, policy)
		c := l.client(kgo.ProducerBatchCompression(codec), kgo.ProducerLinger(5*time.Millisecond),
			kgo.ProducerBatchMaxBytes(64<<10), kgo.MaxBufferedRecords(20_000))
		keys, values := make([][]byte, 50_000), make([][]byte, 50_000)
		for i := range keys {
			keys[i] = fmt.Appendf(nil, "customer-%07d", i)
			values[i] = fmt.Appendf(nil, `{"customer":"%07d","state":"active","balance":"%06d","currency":"EUR","region":"europe-west-%d"}`,
				i, rand.N(1_000_000), i%7)
		}
		acknowledged := 0 // promises are called sequentially
		promise := func(r *kgo.Record, err error) {
			if l.ok(err) {
				if acknowledged++; acknowledged%100 == 0 {
					l.done(100, r.Timestamp)
				}
			}
		}
		l.repeat(func() bool {
			for i := range keys {
				c.Produce(l.ctx, &kgo.Record{Key: keys[i], Value: values[i]}, promise)
			}
			return true
		})
	}
}

func (l *load) partitions(first, count int32) kgo.Opt {
	offsets := map[int32]kgo.Offset{}
	for i := range count {
		offsets[first+i] = kgo.NewOffset().AtEnd()
	}
	return kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{l.topic: offsets})
}

// produceAtRate sends records at a fixed rate without waiting for acknowledgements. Each value starts with the
// scheduled send time.
func (l *load) produceAtRate(c *kgo.Client, rate, size int) {
	var due time.Time
	promise := func(_ *kgo.Record, err error) { l.ok(err) }
	l.repeat(func() bool {
		if due.IsZero() || (l.unready.Load() > 0 && time.Since(due) > time.Second) {
			due = time.Now() // do not catch up on delays during startup
		}
		time.Sleep(time.Until(due))
		value := make([]byte, size)
		binary.BigEndian.PutUint64(value, uint64(due.UnixNano()))
		c.Produce(l.ctx, &kgo.Record{Key: binary.BigEndian.AppendUint64(nil, rand.Uint64()), Value: value}, promise)
		due = due.Add(time.Second / time.Duration(rate))
		return true
	})
}

// tail consumes the records of produceAtRate. In a share group, each poll accepts the previous poll's records.
func (l *load) tail(c *kgo.Client) {
	l.repeat(func() bool {
		fetches := c.PollFetches(l.ctx)
		l.ok(fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) { l.done(1, time.Unix(0, int64(binary.BigEndian.Uint64(r.Value)))) })
		return !fetches.Empty()
	})
}

func (l *load) backlog(c *kgo.Client, records int) {
	ctx, cancel := context.WithTimeout(l.ctx, time.Minute)
	defer cancel()
	value := make([]byte, 10)
	for range records {
		c.Produce(ctx, &kgo.Record{Value: value}, func(_ *kgo.Record, err error) { l.ok(err) })
	}
	l.ok(c.Flush(ctx))
}
