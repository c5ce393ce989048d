"""The client for the controllers' metadata log. It talks only to the controller on this host.

It stores each value as an ACL, because ACLs are the only metadata that every release lets us both write to a controller
and read from it. Going through a broker would also test how brokers forward requests.
"""

# onethrone: shareable kafka
from __future__ import annotations

from kafka.protocol.admin import CreateAclsRequest, DescribeAclsRequest, DescribeQuorumRequest

# isort: split
from kafka_connection import Connection, KafkaError, NotWritten, check, serve

PORT = 9093
TOPIC_RESOURCE, LITERAL_PATTERN, READ_OPERATION, ALLOW = 2, 3, 3, 3
"""The protocol's codes for an ACL that allows reading one topic."""

_controller = Connection(PORT)


def _require_leader() -> None:
    """Raises KafkaError unless this controller leads the quorum, because only the leader describes it."""
    topic_class = DescribeQuorumRequest.TopicData
    topic = topic_class(topic_name="__cluster_metadata", partitions=[topic_class.PartitionData(partition_index=0)])
    response = _controller.call(DescribeQuorumRequest(version=0, topics=[topic]))
    check(response.error_code)
    check(response.topics[0].partitions[0].error_code)


def write(value: int) -> None:
    """Stores a value. Raises NotWritten if it is certain that the log does not have it, and else KafkaError."""
    # A leader that resigns answers NOT_CONTROLLER even after the append. Only asking first tells the two apart.
    try:
        _require_leader()
    except KafkaError as error:
        raise NotWritten(error) from None
    acl = CreateAclsRequest.AclCreation(
        resource_type=TOPIC_RESOURCE,
        resource_name=str(value),
        resource_pattern_type=LITERAL_PATTERN,
        principal="User:onethrone",
        host="*",
        operation=READ_OPERATION,
        permission_type=ALLOW,
    )
    check(_controller.call(CreateAclsRequest(version=2, creations=[acl])).results[0].error_code)


def read(name: str | None = None) -> list[int]:
    """Returns the values that this controller has applied: the one with this name, or all. Raises KafkaError."""
    request = DescribeAclsRequest(
        version=2,
        resource_type_filter=TOPIC_RESOURCE,
        resource_name_filter=name,
        pattern_type_filter=LITERAL_PATTERN,
        principal_filter=None,
        host_filter=None,
        operation=READ_OPERATION,
        permission_type=ALLOW,
    )
    response = _controller.call(request)
    check(response.error_code)
    return [int(resource.resource_name) for resource in response.resources]


if __name__ == "__main__":
    serve(write, lambda value: bool(read(str(value))), read)
