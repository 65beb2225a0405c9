/** Creates a replica's RPC handler on the chain of the execution-apis suite. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { decodeRlpAt } from '#ethereum/chain/codec/rlp.ts'
import type { TestHandler } from '#replica/testing/test-handler.ts'
import { testData } from '#test/support/prerequisites.ts'
import { createExecutedChain, type ExecutedChain } from './executed-chain.ts'

export const SUITE = testData('execution-apis')

export function suiteRpcHandler(): TestHandler {
  return suiteChain().rpcHandler()
}

export function suiteChain(): ExecutedChain {
  const chain = createExecutedChain(readFileSync(join(SUITE, 'genesis.json'), 'utf8'))
  const file = readFileSync(join(SUITE, 'chain.rlp'))
  for (let at = 0; at < file.length;) {
    const { item, end } = decodeRlpAt(file, at)
    at = end
    chain.add(item, true)
  }
  return chain
}
