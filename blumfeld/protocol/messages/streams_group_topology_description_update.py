"""StreamsGroupTopologyDescriptionUpdate (key 93): send the processor graph of a streams group (KIP-1331)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Int8, Int16, Int32, String


class TopologyNode(Struct):
    """A source, processor or sink in a topology description."""

    name: String
    node_type: Int8  # 1: source, 2: processor, 3: sink
    source_topics: Array[String]
    sink_topic: String | None = None
    stores: Array[String]
    successors: Array[String]


class TopologyDescription(Struct):
    """The processor graph of a Kafka Streams application."""

    subtopologies: Array[Subtopology]
    global_stores: Array[GlobalStore]

    class Subtopology(Struct):
        subtopology_id: String
        nodes: Array[TopologyNode]

    class GlobalStore(Struct):
        source: TopologyNode
        processor: TopologyNode


class StreamsGroupTopologyDescriptionUpdateRequest(
    Request["StreamsGroupTopologyDescriptionUpdateResponse"], versions="0", flexible="0+"
):
    group_id: String
    member_id: String
    topology_epoch: Int32
    topology_description: TopologyDescription


class StreamsGroupTopologyDescriptionUpdateResponse(Response, versions="0", flexible="0+"):
    throttle_time_ms: Int32 = 0
    error_code: Int16
    error_message: String | None = None
