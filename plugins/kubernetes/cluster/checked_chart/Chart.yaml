apiVersion: v2
name: onethrone-checked
version: 1.0.0
description: Installs the output of your chart exactly as Onethrone has checked it.
