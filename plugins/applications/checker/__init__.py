"""The facts, guarantees and deadline rules for applications."""
