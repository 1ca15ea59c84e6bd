apiVersion: v2
name: rivven
description: A Rivven cluster with its topics and connectors, run by the Rivven operator
type: application
version: 0.1.0
appVersion: "0.1.0"
kubeVersion: ">=1.28.0-0"
home: https://github.com/hupe1980/rivven-operator
sources:
  - https://github.com/hupe1980/rivven-operator
keywords:
  - rivven
  - streaming
maintainers:
  - name: hupe1980
    url: https://github.com/hupe1980

annotations:
  artifacthub.io/category: streaming-messaging
  artifacthub.io/license: Apache-2.0
  artifacthub.io/links: |
    - name: Documentation
      url: https://github.com/hupe1980/rivven-operator#documentation
    - name: support
      url: https://github.com/hupe1980/rivven-operator/issues
