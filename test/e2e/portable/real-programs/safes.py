"""Creates four Safes with safe-eth-py. Each then pays ether, pays a token, and pays both in a batch."""

import json
import sys

from eth_account import Account
from hexbytes import HexBytes
from safe_eth.eth import EthereumClient
from safe_eth.eth.constants import NULL_ADDRESS
from safe_eth.eth.contracts import get_erc20_contract
from safe_eth.safe import Safe, SafeOperationEnum
from safe_eth.safe.multi_send import MultiSend, MultiSendOperation, MultiSendTx
from web3 import Web3

SAFE_COUNT = 4
WAIT_SECONDS = 120

task = json.loads(sys.argv[1])
client = EthereumClient(task["url"])
owner = Account.from_key(task["key"])
token = get_erc20_contract(client.w3, Web3.to_checksum_address(task["tokens"][0]))
multi_send = MultiSend(client, task["multiSend"])


def wait_for(tx_hash):
    receipt = client.get_transaction_receipt(tx_hash, timeout=WAIT_SECONDS)
    assert receipt["status"] == 1, receipt


def create_safe(signers):
    """Creates a Safe that needs all signers, and gives it ether and tokens."""
    created = Safe.create(
        client,
        owner,
        task["safeSingleton"],
        [signer.address for signer in signers],
        len(signers),
        fallback_handler=task["fallbackHandler"],
        proxy_factory_address=task["safeFactory"],
    )
    wait_for(created.tx_hash)

    address = created.contract_address
    wait_for(client.send_eth_to(task["key"], address, client.w3.eth.gas_price, 10**18))
    wait_for(client.erc20.send_tokens(address, 1_000, token.address, task["key"]))
    return Safe(address, client)


def execute(safe, signers, to, value, data, operation):
    """Estimates a transaction as Safe's transaction service does, and then signs, simulates and sends it."""
    gas = safe.estimate_tx_gas(to, value, data, operation)
    base_gas = safe.estimate_tx_base_gas(to, value, data, operation, NULL_ADDRESS, gas)
    transaction = safe.build_multisig_tx(to, value, data, operation, safe_tx_gas=gas, base_gas=base_gas)
    for signer in signers:
        transaction.sign(signer.key)

    transaction.call(tx_sender_address=owner.address)
    tx_hash, _ = transaction.execute(task["key"])
    wait_for(tx_hash)


for index in range(SAFE_COUNT):
    signers = [Account.from_key(Web3.keccak(text=f"signer {index} {n}")) for n in range(2)]
    payee = Account.from_key(Web3.keccak(text=f"payee {index}")).address
    safe = create_safe(signers)
    assert safe.retrieve_all_info().version == "1.4.1"

    ether_payment = (payee, 1_000, b"")
    token_payment = (token.address, 0, HexBytes(token.encode_abi("transfer", [payee, 10])))
    batch = [MultiSendTx(MultiSendOperation.CALL, *payment) for payment in (ether_payment, token_payment)]
    execute(safe, signers, *ether_payment, SafeOperationEnum.CALL)
    execute(safe, signers, *token_payment, SafeOperationEnum.CALL)
    execute(safe, signers, multi_send.address, 0, multi_send.build_tx_data(batch), SafeOperationEnum.DELEGATE_CALL)

    assert safe.retrieve_all_info().nonce == 3
    assert client.get_balance(payee) == 2_000
    assert client.erc20.get_balance(payee, token.address) == 20
