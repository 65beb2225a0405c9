/**
 * Distinguishes a node that lacks an essential method from a node that is still starting. Both may respond
 * with any error or with `null`, so the check looks at what else the node serves.
 */
import { Fault } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import { classifyError, hasUnknownMessage } from '#ethereum/rpc/dialect/client-errors.ts'
import type { RpcOutcome } from './calls.ts'
import type { ExecutionClient } from './client.ts'

/** Pauses before the checks that confirm a refusal. */
const CONFIRM_AFTER_MS = [500, 1_000]
const REASON_CHARACTERS_MAX = 200
const ZERO_ADDRESS = `0x${'00'.repeat(20)}`

type Client = Pick<ExecutionClient, 'request'>

/**
 * Checks whether a missing method explains why a node could not be identified or probed. Returns normally if the
 * node has the methods, is unreachable, or may still be starting.
 *
 * @throws Fault master/missing-method
 */
export async function requireMethods(client: Client, clock: Clock): Promise<void> {
  let missing = await findMissing(client)
  for (const pauseMs of CONFIRM_AFTER_MS) {
    if (missing === undefined) return
    await clock.sleep(pauseMs)
    missing = await findMissing(client)
  }
  if (missing === undefined) return

  const { method, outcome } = missing
  const reason = 'error' in outcome ? String(outcome.error.message) : `it returned ${outcome.result}`
  throw new Fault(
    'master/missing-method',
    `the node serves no ${method} (${JSON.stringify(reason.slice(0, REASON_CHARACTERS_MAX))}). To fix this, enable the node's eth API, and let any proxy in front of it pass ${method}`,
    { method },
  )
}

/** Returns the first essential method that the node lacks, with its response, or undefined if none is known to be missing. */
async function findMissing(client: Client): Promise<{ method: string; outcome: RpcOutcome } | undefined> {
  try {
    const [chainId, block, number, balance, syncing] = await Promise.all([
      client.request('eth_chainId', []),
      client.request('eth_getBlockByNumber', ['latest', false]),
      client.request('eth_blockNumber', []),
      client.request('eth_getBalance', [ZERO_ADDRESS, 'latest']),
      client.request('eth_syncing', []),
    ])

    // A node has finished starting if it is not syncing and shows a head in any of these responses.
    const hasHead = resultOf(block) || (resultOf(number) ? Number(resultOf(number)) > 0 : resultOf(balance))
    const isUp = Boolean(hasHead) && !resultOf(syncing)

    // An empty result or an unknown error proves that a method is missing only if the node has finished starting.
    const isMissing = (outcome: RpcOutcome): boolean => {
      if ('result' in outcome) return isUp && !outcome.result
      return classifyError(outcome.error) === 'unsupported' || (isUp && hasUnknownMessage(outcome.error))
    }

    if (isMissing(chainId)) return { method: 'eth_chainId', outcome: chainId }
    return isMissing(block) ? { method: 'eth_getBlockByNumber', outcome: block } : undefined
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    return undefined // the caller reports a node that does not respond
  }
}

function resultOf(outcome: RpcOutcome): unknown {
  return 'result' in outcome ? outcome.result : undefined
}
