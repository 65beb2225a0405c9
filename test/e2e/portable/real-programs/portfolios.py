"""Reads the balances of 20 wallets with multicall.py, in one Multicall for each wallet."""

import json
import sys
import time

from multicall import Call, Multicall
from multicall.constants import MULTICALL3_ADDRESSES
from web3 import Web3

WALLET_COUNT = 20
PAUSE_SECONDS = 0.25

task = json.loads(sys.argv[1])
w3 = Web3(Web3.HTTPProvider(task["url"]))
owner = w3.eth.account.from_key(task["key"]).address
# The library has no entry for a devnet.
MULTICALL3_ADDRESSES[w3.eth.chain_id] = Web3.to_checksum_address(task["multicall"])

for index in range(WALLET_COUNT):
    is_owner = index % 4 == 0
    wallet = owner if is_owner else w3.eth.account.from_key(Web3.keccak(index)).address
    calls = [Call(token, ["balanceOf(address)(uint256)", wallet], [(token, None)]) for token in task["tokens"]]

    # Use both of the library's entry points, `aggregate` and `tryBlockAndAggregate`.
    multicall = Multicall(calls, require_success=index % 2 == 0, _w3=w3)
    multicall.add_eth_balance(wallet)
    multicall.add_block_timestamp()
    values = multicall()

    assert all((values[token] > 0) == is_owner for token in task["tokens"]), values
    time.sleep(PAUSE_SECONDS)
