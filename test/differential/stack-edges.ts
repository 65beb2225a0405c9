/**
 * Runs single instructions on an empty, a short and a full stack, on geth and on a replica. Random programs
 * seldom reach these edge cases, and revm and geth check them in different orders.
 */
import { createNodePair, type Urls } from './node-pair.ts'
import type { Judged } from './extended/storage.ts'
import type { Request } from './requests.ts'

const CONTRACT = `0x${'c0'.repeat(20)}`
const PUSH_ZERO = '6000'
const DEPTHS = [0, 1, 2, 3, 6, 17, 29, 1_023, 1_024]
/** Both sides of the ranges that EIP-8024 forbids, and the nearest and farthest items that it reaches. */
const IMMEDIATES = ['', '2f', '51', '52', '5a', '5b', '7f', '80', '8e', '8f', 'ff']

/** `DUPN`, `SWAPN` and `EXCHANGE` with their operands, in hex. */
export const WITH_IMMEDIATES = ['e6', 'e7', 'e8'].flatMap((opcode) => IMMEDIATES.map((byte) => opcode + byte))
const OPCODES = Array.from({ length: 256 }, (_, opcode) => opcode.toString(16).padStart(2, '0'))

/** Compares each instruction at each stack depth. @param instructions in hex; all opcodes by default */
export async function compareStackEdges(
  urls: Urls,
  instructions: readonly string[] = [...new Set([...OPCODES, ...WITH_IMMEDIATES])],
): Promise<Judged> {
  const pair = createNodePair(urls, [])
  const differences: string[] = []
  let requested = 0
  for (const instruction of instructions)
    for (const depth of DEPTHS) {
      const requests = requestsOf(`0x${PUSH_ZERO.repeat(depth)}${instruction}`)
      const outcome = await pair.compareBatch(requests, 'replica')
      requested += requests.length
      if (outcome.kind === 'different')
        differences.push(`0x${instruction} on a stack of ${depth} differs: ${outcome.what}`)
    }
  return { requested, differences }
}

/** Builds three requests for one program, because each formats the error message in its own code path. */
function requestsOf(code: string): Request[] {
  const stateOverrides = { [CONTRACT]: { code } }
  const call = [{ to: CONTRACT, gas: '0x100000' }, 'latest']
  return [
    { method: 'eth_call', params: [...call, stateOverrides] },
    { method: 'debug_traceCall', params: [...call, { stateOverrides, tracer: 'callTracer' }] },
    { method: 'debug_traceCall', params: [...call, { stateOverrides, disableStack: true }] },
  ]
}
