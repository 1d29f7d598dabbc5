apiVersion: v2
name: evener
description: An event store and event processor in one
type: application
version: 0.5.0
appVersion: "0.5.0"
