package main

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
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
	{"client_lz4", clientBulk},
}

// small: 64 producers, each with one record of 100 B in flight, 16 partitions. Latency ends at the acknowledgement.
func small(l *load) {
	l.create(16, "delete")
	leaders, batch := l.leaders(16), batchOf([]kmsg.Record{{Value: make([]byte, 100)}}, kgo.NoCompression())
	for i := range int32(64) {
		l.producer(leaders[i%16], []int32{i % 16}, batch, 1)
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

// commit: 16 consumers, each in its own classic group, with one commit in flight. Latency is the duration of the commit.
func commit(l *load) {
	l.create(1, "delete")
	l.leaders(1)
	members := map[string]*kgo.Client{}
	for i := range 16 {
		group := fmt.Sprint(l.topic, "-", i)
		members[group] = l.client(kgo.ConsumerGroup(group), kgo.ConsumeTopics(l.topic), kgo.DisableAutoCommit())
	}
	for group, member := range members {
		must(0, member.PollFetches(l.ctx).Err()) // returns the first record once the member has joined
		l.committer(member, group)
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
		records := customers(520)
		byLeader := map[string][]int32{}
		for partition, leader := range l.leaders(6) {
			byLeader[leader] = append(byLeader[leader], int32(partition))
		}
		for leader, partitions := range byLeader {
			l.producer(leader, partitions, batchOf(records, codec), 5)
		}
	}
}

// clientBulk: like bulk with lz4 on a compacted topic, but franz-go partitions, batches and compresses every record.
// Every thousandth record is timed, to the millisecond, until its acknowledgement.
func clientBulk(l *load) {
	const recordsPerSample = 1000
	l.create(6, "compact")
	l.leaders(6)
	c := l.client(kgo.ProducerBatchCompression(kgo.Lz4Compression()), kgo.ProducerBatchMaxBytes(64<<10),
		kgo.ProducerLinger(5*time.Millisecond), kgo.MaxBufferedRecords(50_000))
	acknowledged := 0 // franz-go calls one promise at a time
	promise := func(r *kgo.Record, err error) {
		if acknowledged++; l.ok(err) && acknowledged%recordsPerSample == 0 {
			l.done(recordsPerSample, r.Timestamp)
		}
	}
	records := customers(10_000)
	l.repeat(func() bool {
		for i := range records {
			c.Produce(l.ctx, &kgo.Record{Key: records[i].Key, Value: records[i].Value}, promise)
		}
		return true
	})
}

// customers returns records with random keys and JSON values of 100 B.
func customers(count int) []kmsg.Record {
	records := make([]kmsg.Record, count)
	for i := range records {
		customer := rand.N(50_000)
		records[i].Key = fmt.Appendf(nil, "customer-%07d", customer)
		records[i].Value = fmt.Appendf(nil, `{"customer":"%07d","state":"active","balance":"%06d","currency":"EUR","region":"europe-west-%d"}`,
			customer, rand.N(1_000_000), customer%7)
	}
	return records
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
