apiVersion: v2
name: nbos
description: Notebook kernels that survive their hosts
version: 0.1.0
appVersion: "0.1.0"
kubeVersion: ">=1.29.0-0"
