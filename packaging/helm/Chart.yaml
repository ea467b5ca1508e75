apiVersion: v2
name: dfs
description: ReadWriteMany volumes backed by a dfs cluster that runs outside Kubernetes
type: application
version: 0.4.0
appVersion: 0.4.0
kubeVersion: ">=1.27.0-0"
