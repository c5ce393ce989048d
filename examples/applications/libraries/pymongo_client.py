"""Writes through PyMongo, which monitors all members of the replica set."""

import os

from pymongo import MongoClient
from requests_loop import IS_TUNED, serve

SETTINGS = {"connectTimeoutMS": 2000, "heartbeatFrequencyMS": 2000} if IS_TUNED else {}

collection = MongoClient(os.environ["ONETHRONE_URL"], **SETTINGS).example[os.environ["ONETHRONE_NAME"]]

serve(lambda value: collection.insert_one({"value": value}), lambda: [one["value"] for one in collection.find()])
