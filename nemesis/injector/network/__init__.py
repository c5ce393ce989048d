"""Network faults on a host: its packets, its IP address and its DNS lookups.

net                         firewall rules
packet_queues, delay_line   slow packets down, in the kernel or in the injector
connections, tcp_retries    remove TCP connections, and find their next retransmission
resolver, dns_control       DNS
addresses                   changes the host's IP address
"""
