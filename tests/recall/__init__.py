"""How many known bugs does Onethrone find unaided?  docs/recall.md explains the measure."""
