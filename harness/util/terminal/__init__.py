"""Writes to the terminal: safe and colored text (`printing`), tables (`columns`), and progress (`progress`)."""
