"""Replays the recorded inputs of each built-in server through the same protocol code, offline.

run, server, stepper       replay a whole run, one server, or one input at a time
messages, saved_messages   the messages between the servers, for the report
"""
