// A franz-go group member, equivalent to tests/robustness/churn_member.py. Arguments: ASSIGNOR SERVERS GROUP TOPIC NAME.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"sort"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	lock  sync.Mutex
	owned = map[int32]bool{}
)

func say(epoch int32, gained []int32) {
	all := []int32{}
	for partition := range owned {
		all = append(all, partition)
	}
	sort.Slice(all, func(i, j int) bool { return all[i] < all[j] })
	line, _ := json.Marshal([]any{"owns", epoch, gained, all})
	fmt.Println(string(line))
}

func main() {
	assignor, servers, group, topic, name := os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5]
	balancer := kgo.RangeBalancer()
	if assignor == "cooperative-sticky" {
		balancer = kgo.CooperativeStickyBalancer()
	}
	loses := func(_ context.Context, _ *kgo.Client, lost map[string][]int32) {
		lock.Lock()
		defer lock.Unlock()
		for _, partition := range lost[topic] {
			delete(owned, partition)
		}
		say(-1, []int32{})
	}
	options := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(servers, ",")...),
		kgo.ConsumerGroup(group),
		kgo.ConsumeTopics(topic),
		kgo.Balancers(balancer),
		kgo.DisableAutoCommit(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.SessionTimeout(6 * time.Second),
		kgo.HeartbeatInterval(200 * time.Millisecond),
		kgo.OnPartitionsRevoked(loses),
		kgo.OnPartitionsLost(loses),
		kgo.OnPartitionsAssigned(func(_ context.Context, client *kgo.Client, gained map[string][]int32) {
			lock.Lock()
			defer lock.Unlock()
			for _, partition := range gained[topic] {
				owned[partition] = true
			}
			_, epoch := client.GroupMetadata()
			say(epoch, append([]int32{}, gained[topic]...))
		}),
	}
	if name != "" {
		options = append(options, kgo.InstanceID(name))
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	over, end := context.WithCancel(context.Background())
	go func() {
		io.Copy(io.Discard, os.Stdin) // block until standard input is closed
		end()
	}()
	hasRead := false
	for over.Err() == nil {
		moment, done := context.WithTimeout(over, 50*time.Millisecond)
		hasRead = client.PollFetches(moment).NumRecords() > 0 || hasRead
		done()
		if hasRead && client.CommitUncommittedOffsets(over) == nil {
			hasRead = false
		}
	}
	client.Close()
}
