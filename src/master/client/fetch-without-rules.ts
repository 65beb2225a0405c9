/**
 * Fetches and proves a block for which the master has no trusted rules, that is, no rule set that is known to
 * execute it correctly.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { TimeSlices } from '#base/io/time-slices.ts'
import { Fault } from '#base/lib/fault.ts'
import { badResponse } from '#master/decode-response.ts'
import {
  fetchOpaqueBlock,
  type OpaqueBlock,
  type OpaqueBlockDeps,
} from '#ethereum/rpc/client/fetch-opaque-block.ts'
import { splitList } from '#ethereum/rpc/client/unparsed-response.ts'
import type { ExecutionClient } from './client.ts'
import { fetchOptional } from './fetch.ts'
import { unparsedClient } from './unparsed-client.ts'

/**
 * How a node's `debug_getRawBlock` or `debug_getRawReceipts` selects its block. `none` means that the node
 * lacks the method.
 */
type Selector = 'hash' | 'number' | 'none'

/**
 * Fetches a block and its receipts, and proves them against the header's roots without applying any rule.
 *
 * @returns undefined if the node does not have the block
 * @throws Fault master/client-bad-response if they do not match the roots, and the errors of
 * ExecutionClient.call
 */
export async function fetchBlockWithoutRules(
  connection: ExecutionClient,
  hash: BlockHash,
  deps: Omit<OpaqueBlockDeps, 'call'> & {
    readonly profile: Readonly<Record<'rawBlocks' | 'rawReceipts', Selector>>
  },
): Promise<OpaqueBlock | undefined> {
  const { profile, clock, workers } = deps
  const client = unparsedClient(connection, () => workers?.useThreads())
  const block = client.call('eth_getBlockByHash', [hash, true])
  const selectors: Readonly<Record<string, Selector>> = {
    debug_getRawBlock: profile.rawBlocks,
    debug_getRawReceipts: profile.rawReceipts,
  }

  // Adapt the calls of `fetchOpaqueBlock` to what this node supports.
  const call = async (method: string, params: readonly unknown[]): Promise<unknown> => {
    if (method === 'eth_getBlockByHash') return block
    if (method === 'eth_getBlockReceipts') {
      const receipts = client.call(method, params)
      // Ignore the error if the block is missing too. Some nodes return one for the receipts of a block that
      // they lack.
      return receipts.catch(async (error) => ((await block) === null ? null : Promise.reject(error)))
    }

    if (selectors[method] === 'none') return undefined
    if (selectors[method] !== 'number') return fetchOptional(client, method, params)

    // Select the block by number. If the node returns one of another branch, the check of the roots detects
    // it.
    const { rest } = await splitList(await block, 'transactions', new TimeSlices(clock))
    const number = (rest as { readonly number?: unknown } | null)?.number
    return number && fetchOptional(client, method, [number])
  }

  try {
    return await fetchOpaqueBlock(hash, { call, clock, workers })
  } catch (error) {
    throw error instanceof Fault && error.code.startsWith('chain/') ? badResponse(hash, error) : error
  }
}
