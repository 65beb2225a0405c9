"""Extracts cryo's data sets that geth can serve, without retries. Its wheel has no command line."""

import json
import sys

import cryo

task = json.loads(sys.argv[1])
for name, more in {
    "blocks": {},
    "transactions": {},
    "logs": {},
    "erc20_transfers": {},
    "erc20_supplies": {"contract": [task["token"]]},
    "balances": {"address": [task["holder"]]},
    "geth_calls": {},
    "geth_balance_diffs": {},
    "geth_storage_diffs": {},
    "javascript_traces": {"js_tracer": "{n:0,step:function(){this.n++},fault:function(){},result:function(){return this.n}}"},
}.items():
    summary = cryo.freeze(
        name,
        rpc=task["url"],
        start_block=task["from"],
        end_block=task["to"] + 1,
        file_format="csv",
        output_dir=".",
        max_retries=0,
        verbose=False,
        **more,
    )
    assert summary["n_errored"] == 0, name
