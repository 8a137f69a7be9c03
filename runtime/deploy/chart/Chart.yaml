apiVersion: v2
name: nbos
description: Notebook kernels that survive their hosts
# `just reference` writes both numbers from Cargo.toml.
version: 0.2.0
appVersion: "0.2.0"
kubeVersion: ">=1.29.0-0"
