"""Writes to the terminal: safe and colored text (`printing`) and progress (`progress`)."""
