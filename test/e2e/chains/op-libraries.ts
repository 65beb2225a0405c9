/**
 * Reads OP Stack fees and deposits as an application does: with viem's `op-stack` extension, and with the OP
 * Stack SDK for ethers 5.
 */
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { createPublicClient, http } from 'viem'
import { chainConfig, publicActionsL2 } from 'viem/op-stack'
import { DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import { OP_STACK } from '#test/support/prerequisites.ts'
import { opUser } from './op-traffic.ts'

const TRANSFER = { to: opUser.address, data: '0xc0ffee' } as const

export async function readByViem(url: string, number: number): Promise<unknown> {
  const nativeCurrency = { name: 'Ether', symbol: 'ETH', decimals: 18 }
  const chain = {
    ...chainConfig,
    id: DEVNET_CHAIN_ID,
    name: 'devnet',
    nativeCurrency,
    rpcUrls: { default: { http: [url] } },
  }
  const client = createPublicClient({ chain, transport: http() }).extend(publicActionsL2())
  const { transactions } = await client.getBlock({ blockNumber: BigInt(number), includeTransactions: true })
  const receipts = await Promise.all(transactions.map(({ hash }) => client.getTransactionReceipt({ hash })))
  const request = { account: opUser.address, ...TRANSFER }
  const fees = await Promise.all([
    client.getL1BaseFee(),
    client.estimateL1Fee(request),
    client.estimateL1Gas(request),
    client.estimateTotalGas(request), // estimateTotalFee needs a newer oracle than the devnet has
  ])
  assert.equal(transactions[0]?.type, 'deposit')
  assert.ok([...fees, receipts.at(-1)?.l1Fee].every((fee) => typeof fee === 'bigint' && fee > 0n))
  return { transactions, receipts, fees }
}

export async function readByEthers(url: string, number: number): Promise<unknown> {
  const load = createRequire(join(OP_STACK, 'package.json'))
  const { JsonRpcProvider } = load('ethers').providers
  const provider = load('@eth-optimism/sdk').asL2Provider(new JsonRpcProvider(url))
  const { transactions } = await provider.getBlockWithTransactions(number)
  // The SDK throws on the receipt of a deposit, even against op-geth, because it has no L1 fee.
  const signed = transactions.filter(({ type }: { type: number }) => type !== 0x7e)
  const receipts = await Promise.all(
    signed.map(({ hash }: { hash: string }) => provider.getTransactionReceipt(hash)),
  )
  const request = { type: 2, from: opUser.address, ...TRANSFER }
  const fees = await Promise.all([
    provider.getL1GasPrice(),
    provider.estimateL1GasCost(request),
    provider.estimateTotalGasCost(request),
  ])
  assert.equal(transactions[0].type, 0x7e)
  assert.ok([...fees, receipts.at(-1).l1Fee].every((fee) => fee.gt(0)))
  return JSON.parse(JSON.stringify({ transactions, receipts, fees }))
}
