"""RabbitMQ's quorum queues as a system under test. Use this plug-in as a template for your own."""
