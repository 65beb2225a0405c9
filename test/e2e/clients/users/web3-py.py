"""A user of web3.py (user.ts). Arguments: `read` or `send`, and the task as JSON. Prints the results as JSON."""

import asyncio
import json
import sys

from web3 import AsyncHTTPProvider, AsyncWeb3, WebSocketProvider
from web3.exceptions import ContractLogicError

task = json.loads(sys.argv[2])
holder = task["holder"]
over_socket = task["url"].startswith("ws")


async def read(w3, token, account):
    eth, sender = w3.eth, {"from": account.address}
    try:
        revert = await token.functions.transfer(holder, 7).call(sender)
    except ContractLogicError as error:
        revert = [error.message, error.data]
    old_events = await token.events.Transfer.create_filter(from_block=0)
    return {
        "network": [await eth.chain_id, await w3.net.version],
        "block": await eth.get_block("latest", True),
        "transaction": await eth.get_transaction(task["hash"]),
        "receipts": await eth.get_block_receipts(2),
        "code": await eth.get_code(token.address),
        "slot": await eth.get_storage_at(token.address, 2),
        "oldBalance": await token.functions.balanceOf(holder).call(block_identifier=2),
        "events": await token.events.Transfer.get_logs(from_block=0),
        "filtered": await old_events.get_all_entries(),
        "feeHistory": await eth.fee_history(3, "latest", [50]),
        "filled": await token.functions.approve(holder, 7).build_transaction(sender),
        "trace": await w3.geth.debug.trace_transaction(task["hash"], {"tracer": "callTracer"}),
        "revert": revert,
    }


async def send(w3, token, account):
    eth = w3.eth
    criteria = {"address": token.address, "topics": [token.events.Approval.topic]}
    watch = await (eth.subscribe("logs", criteria) if over_socket else eth.filter(criteria))
    sender = {"from": account.address, "nonce": await eth.get_transaction_count(account.address, "pending")}
    signed = account.sign_transaction(await token.functions.approve(holder, 7).build_transaction(sender))
    receipt = await eth.wait_for_transaction_receipt(await eth.send_raw_transaction(signed.raw_transaction))
    if over_socket:
        logs = [(await anext(w3.socket.process_subscriptions()))["result"]]
    else:
        while not (logs := await watch.get_new_entries()):
            await asyncio.sleep(0.1)
    return {"status": receipt["status"], "gasUsed": receipt["gasUsed"], "heard": [log["data"] for log in logs]}


async def main():
    url = task["url"]
    w3 = await AsyncWeb3(WebSocketProvider(url)) if over_socket else AsyncWeb3(AsyncHTTPProvider(url))
    token = w3.eth.contract(task["token"], abi=[{"anonymous": False, **entry} for entry in task["abi"]])
    part = {"read": read, "send": send}[sys.argv[1]]
    print(w3.to_json(await part(w3, token, w3.eth.account.from_key(task["key"]))))
    await w3.provider.disconnect()


asyncio.run(main())
