/**
 * Development clients (anvil, hardhat) do what no node of a chain does. They change state without a block,
 * and undo blocks that they have called final. They keep the state of all their blocks.
 */

import type { BlockRef } from '#chain/block/block-ref.ts'
import { configOf, type ReportedFork } from '#chain/fork/reported-rules.ts'
import { jsonNumber, jsonObject, type JsonObject } from '#chain/codec/json-fields.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchHeaderAt, fetchRef } from '#master/client/fetch.ts'

/** Counts the leading zeros of 1 by an instruction that came with Osaka (EIP-7939), and returns them. */
const COUNT_ZEROS = '0x60011e5f5260205ff3'

/** Tests go back to their snapshots, at most by this many blocks. A new feed begins at this depth. */
const BLOCKS_BELOW = 256

/** @param version web3_clientVersion */
export function isForDevelopment(version: string): boolean {
  return /^(anvil|HardhatNetwork)\//.test(version)
}

/** True if the client's finalized block is so deep that the user will not revert below it. */
export function isOutOfReach(finalized: BlockRef | undefined, head: BlockRef | undefined): boolean {
  return finalized !== undefined && head !== undefined && head.number - finalized.number >= BLOCKS_BELOW
}

/** hardhat does not report its rules. Its newest block and its EVM show them. Undefined for rules from before Cancun. */
export async function shownConfig(client: ExecutionClient, chainId: bigint): Promise<JsonObject | undefined> {
  const head = await fetchRef(client, 'latest')
  const header = head && (await fetchHeaderAt(client, head.number))
  const counted = await client.ask('eth_call', [{ data: COUNT_ZEROS }, 'latest'])
  const fork: ReportedFork | undefined =
    'result' in counted
      ? 'osaka'
      : header?.requestsHash
        ? 'prague'
        : header?.parentBeaconBlockRoot && 'cancun'
  return fork && configOf(fork, Number(chainId))
}

/**
 * Number of the block where a new feed begins. The client may continue another chain from some block on (`--fork-url`). Older ones are not its
 * own, and each question about them goes to a distant node.
 */
export async function devBase(client: ExecutionClient, head: number): Promise<number> {
  for (const [method, key] of [
    ['anvil_nodeInfo', 'forkConfig'],
    ['hardhat_metadata', 'forkedNetwork'],
  ] as const) {
    const outcome = await client.ask(method, [])
    if ('error' in outcome) continue
    const fork = jsonObject(jsonObject(outcome.result, method)[key] ?? {}, key)
    return Math.max(0, head - BLOCKS_BELOW, jsonNumber(fork['forkBlockNumber'] ?? 0, 'forkBlockNumber'))
  }
  return Math.max(0, head - BLOCKS_BELOW)
}
