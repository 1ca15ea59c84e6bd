apiVersion: v2
name: rivven
description: A Rivven cluster with its topics and connectors, run by the Rivven operator
type: application
version: 0.3.0
appVersion: "0.3.0"
kubeVersion: ">=1.28.0-0"
keywords:
  - rivven
  - streaming

annotations:
  artifacthub.io/category: streaming-messaging
  artifacthub.io/license: Apache-2.0
