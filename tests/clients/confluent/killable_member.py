"""A consumer protocol (KIP-848) group member that runs until it is killed. Arguments: BOOTSTRAP GROUP TOPIC.

Prints the number of newly assigned partitions after each non-empty assignment.
"""

import sys

from confluent_kafka import Consumer

bootstrap, group, topic = sys.argv[1:]
consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group, "group.protocol": "consumer"})
consumer.subscribe([topic], on_assign=lambda _, tps: print(len(tps), flush=True) if tps else None)
while True:
    consumer.poll(0.1)
