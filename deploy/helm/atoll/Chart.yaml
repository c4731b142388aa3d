apiVersion: v2
name: atoll
description: Atoll's storage servers and its CSI driver
type: application
version: 0.6.0-dev
appVersion: 0.6.0-dev
kubeVersion: ">=1.34.0-0"
home: https://github.com/atollstore/atoll
keywords: [storage, csi]
