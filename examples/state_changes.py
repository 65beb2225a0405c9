"""Prints the state changes of some accounts, one event per line, from a block up to the head.

It needs only web3.py: python3 examples/state_changes.py http://GATEWAY FROM_BLOCK ADDRESS...
"""
import sys

from web3 import Web3

url, from_block, *addresses = sys.argv[1:]
w3 = Web3(Web3.HTTPProvider(url))
state_filter = {"address": addresses, "fromBlock": hex(int(from_block))}

page = {"cursor": None, "more": True}
while page["more"]:
    page = w3.manager.request_blocking("drover_getStateChanges", [state_filter, page["cursor"], hex(16)])
    for change in page["changes"]:
        print(Web3.to_json(change))
