// Decodes what passes the relay, and reports it as events. ../../member.py reads them.
// A consumer of a story reads only one topic, so the events name only partitions.
package main

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var observed = []kmsg.Key{
	kmsg.Fetch, kmsg.ListOffsets, kmsg.Metadata, kmsg.OffsetCommit, kmsg.OffsetFetch, kmsg.FindCoordinator,
	kmsg.JoinGroup, kmsg.Heartbeat, kmsg.SyncGroup, kmsg.ConsumerGroupHeartbeat,
}

// An exchange is a request that waits for its answer.
type exchange struct {
	key         kmsg.Key
	correlation int32
	request     kmsg.Request    // nil if the relay does not observe this kind
	fetched     map[int32]int64 // the offset in each partition, for a fetch
	sent        time.Time
}

// A fetchSession has the offsets that an incremental fetch leaves out.
type fetchSession map[sessionPartition]int64

type sessionPartition struct {
	topicID [16]byte
	number  int32
}

func (r *relay) observeRequest(l *link, frame []byte) *exchange {
	reader := kbin.Reader{Src: frame}
	key, version := kmsg.Key(reader.Int16()), reader.Int16()
	started := &exchange{key: key, correlation: reader.Int32()}
	if !slices.Contains(observed, key) {
		return started
	}
	started.request = key.Request()
	started.request.SetVersion(version)
	reader.NullableString()
	if started.request.IsFlexible() {
		kmsg.SkipTags(&reader)
	}
	must(0, started.request.ReadFrom(reader.Src))
	switch request := started.request.(type) {
	case *kmsg.FetchRequest:
		r.update(func() {
			if request.SessionEpoch <= 0 {
				r.sessions[l.address] = fetchSession{}
			}
			started.fetched = r.sessions[l.address].apply(request)
		})
	case *kmsg.JoinGroupRequest:
		r.report("joining", fields{})
	}
	return started
}

// Returns the frame that the consumer gets.
func (r *relay) observeAnswer(l *link, answered *exchange, frame []byte) []byte {
	if answered.request == nil {
		return frame
	}
	reader := kbin.Reader{Src: frame[4:]}
	response := answered.request.ResponseKind()
	if response.IsFlexible() {
		kmsg.SkipTags(&reader)
	}
	must(0, response.ReadFrom(reader.Src))
	r.reportAnswer(l, answered, response)
	if !r.redirectBrokers(response) {
		return frame
	}
	return response.AppendTo(slices.Clone(frame[:len(frame)-len(reader.Src)]))
}

// Returns whether the answer names a broker.
func (r *relay) redirectBrokers(response kmsg.Response) bool {
	switch response := response.(type) {
	case *kmsg.MetadataResponse:
		for index := range response.Brokers {
			r.redirect(&response.Brokers[index].Host, &response.Brokers[index].Port)
		}
		return true
	case *kmsg.FindCoordinatorResponse:
		r.redirect(&response.Host, &response.Port)
		for index := range response.Coordinators {
			r.redirect(&response.Coordinators[index].Host, &response.Coordinators[index].Port)
		}
		return true
	case *kmsg.FetchResponse:
		for index := range response.Brokers {
			r.redirect(&response.Brokers[index].Host, &response.Brokers[index].Port)
		}
		return len(response.Brokers) > 0
	}
	return false
}

func (r *relay) reportAnswer(l *link, answered *exchange, response kmsg.Response) {
	report := func(event string, line fields) {
		line["connection"], line["sent"] = l.number, float64(answered.sent.UnixMicro())/1e6
		r.report(event, line)
	}
	switch response := response.(type) {
	case *kmsg.MetadataResponse:
		report("metadata", fields{})
	case *kmsg.FetchResponse:
		report("fetch", fields{"partitions": fetchOutcomes(answered.fetched, response)})
	case *kmsg.OffsetCommitResponse:
		report("commit", fields{"partitions": commitOutcomes(answered.request.(*kmsg.OffsetCommitRequest), response)})
	case *kmsg.HeartbeatResponse:
		report("heartbeat", fields{"error": response.ErrorCode})
	case *kmsg.SyncGroupResponse:
		if response.ErrorCode == 0 {
			report("assigned", fields{"partitions": classicAssignment(response)})
		}
	case *kmsg.ConsumerGroupHeartbeatResponse:
		if response.ErrorCode == 0 && response.Assignment != nil {
			partitions := []int32{}
			for _, topic := range response.Assignment.Topics {
				partitions = append(partitions, topic.Partitions...)
			}
			report("assigned", fields{"partitions": partitions})
		}
		report("heartbeat", fields{"error": response.ErrorCode})
	case *kmsg.ListOffsetsResponse:
		report("note", fields{"text": describeListOffsets(answered.request.(*kmsg.ListOffsetsRequest), response)})
	case *kmsg.OffsetFetchResponse:
		report("note", fields{"text": describeOffsetFetch(response)})
	}
}

func (r *relay) report(event string, line fields) {
	line["member"], line["event"] = r.member, event
	emit(line)
}

// Returns all partitions that the request fetches.
func (s fetchSession) apply(request *kmsg.FetchRequest) map[int32]int64 {
	for _, topic := range request.ForgottenTopics {
		for _, number := range topic.Partitions {
			delete(s, sessionPartition{topic.TopicID, number})
		}
	}
	for _, topic := range request.Topics {
		for _, partition := range topic.Partitions {
			s[sessionPartition{topic.TopicID, partition.Partition}] = partition.FetchOffset
		}
	}
	offsets := map[int32]int64{}
	for partition, offset := range s {
		offsets[partition.number] = offset
	}
	return offsets
}

type outcome struct {
	Partition  int32 `json:"partition"`
	Offset     int64 `json:"offset"`
	Error      int16 `json:"error"`
	HasRecords bool  `json:"has_records"`
}

func fetchOutcomes(fetched map[int32]int64, response *kmsg.FetchResponse) []outcome {
	outcomes := []outcome{}
	for _, number := range slices.Sorted(maps.Keys(fetched)) {
		result := outcome{Partition: number, Offset: fetched[number], Error: response.ErrorCode}
		for _, topic := range response.Topics {
			for _, partition := range topic.Partitions {
				if partition.Partition == number {
					result.Error, result.HasRecords = partition.ErrorCode, len(partition.RecordBatches) > 0
				}
			}
		}
		outcomes = append(outcomes, result)
	}
	return outcomes
}

func commitOutcomes(request *kmsg.OffsetCommitRequest, response *kmsg.OffsetCommitResponse) []outcome {
	codes := map[int32]int16{}
	for _, topic := range response.Topics {
		for _, partition := range topic.Partitions {
			codes[partition.Partition] = partition.ErrorCode
		}
	}
	outcomes := []outcome{}
	for _, topic := range request.Topics {
		for _, partition := range topic.Partitions {
			outcomes = append(outcomes, outcome{Partition: partition.Partition, Offset: partition.Offset, Error: codes[partition.Partition]})
		}
	}
	return outcomes
}

func classicAssignment(response *kmsg.SyncGroupResponse) []int32 {
	partitions := []int32{}
	if len(response.MemberAssignment) > 0 {
		var assignment kmsg.ConsumerMemberAssignment
		must(0, assignment.ReadFrom(response.MemberAssignment))
		for _, topic := range assignment.Topics {
			partitions = append(partitions, topic.Partitions...)
		}
	}
	return partitions
}

func describeListOffsets(request *kmsg.ListOffsetsRequest, response *kmsg.ListOffsetsResponse) string {
	bounds := map[int32]string{}
	for _, topic := range request.Topics {
		for _, partition := range topic.Partitions {
			bounds[partition.Partition] = map[int64]string{-1: "end", -2: "beginning"}[partition.Timestamp]
		}
	}
	text := "ListOffsets"
	for _, topic := range response.Topics {
		for _, partition := range topic.Partitions {
			text += describeOffset(partition.Partition, partition.Offset, partition.ErrorCode) + " (" + bounds[partition.Partition] + ")"
		}
	}
	return text
}

func describeOffsetFetch(response *kmsg.OffsetFetchResponse) string {
	text := "OffsetFetch"
	for _, topic := range response.Topics {
		for _, partition := range topic.Partitions {
			text += describeOffset(partition.Partition, partition.Offset, partition.ErrorCode)
		}
	}
	for _, group := range response.Groups {
		for _, topic := range group.Topics {
			for _, partition := range topic.Partitions {
				text += describeOffset(partition.Partition, partition.Offset, partition.ErrorCode)
			}
		}
	}
	return text
}

func describeOffset(partition int32, offset int64, code int16) string {
	if code != 0 {
		return fmt.Sprintf(" %d: error %d", partition, code)
	}
	return fmt.Sprintf(" %d@%d", partition, offset)
}
