apiVersion: v2
name: petal-csi
description: Volumes and snapshots of Kubernetes on a cluster of petal
type: application
version: 0.5.0
kubeVersion: ">=1.34.0-0"
