apiVersion: v2
name: klamm
description: A Kafka-compatible broker, over an object store or on disks of its own
type: application
version: 0.3.0
appVersion: 0.2.0
