/** A reth that follows a deployment's geth, as a second baseline. */
import { copyFileSync, mkdirSync } from 'node:fs'
import { execFile } from 'node:child_process'
import { appendFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { fromHex } from '#base/lib/bytes.ts'
import { type BuiltBlock, Devnet } from '#test/e2e/geth/devnet.ts'
import { waitFor } from '#test/support/wait.ts'
import type { Bed } from './bed.ts'
import type { Server } from './cpu.ts'
import type { Deployment } from './deployment.ts'

const START_MS = 120_000

export interface Reth extends Server, AsyncDisposable {
  /** Imports a block, and makes it the head. */
  follow(block: BuiltBlock): Promise<void>
}

/** Starts reth with its default caches in the new directory `dir`, and brings it to the deployment's head. */
export async function startReth(
  binary: string,
  deployment: Deployment,
  { bed, dir }: { readonly bed: Bed; readonly dir: string },
): Promise<Reth> {
  mkdirSync(dir)
  const net = Devnet.open(dir)
  copyFileSync(join(bed.dir, 'genesis.json'), net.genesisFile)
  const first = bed.nextBlocks[0] as BuiltBlock
  const history = join(dir, 'blocks.rlp')
  for (let number = 1; number < first.number; number++) {
    const rlp = await deployment.node.rpc('debug_getRawBlock', `0x${number.toString(16)}`)
    await appendFile(history, fromHex(rlp as string))
  }
  const flags = ['--chain', net.genesisFile, '--datadir', join(dir, 'node0'), '--log.file.max-files', '0']
  await promisify(execFile)(binary, ['import', ...flags, history])

  const node = await net.addNode({
    kind: 'reth',
    args: ['--http.api', 'eth,debug', '--rpc.max-logs-per-response', '0'],
  })
  await waitFor('reth to accept its head', START_MS, () =>
    net.setHead(node, first.parentHash).then(() => true),
  )
  const follow = async (block: BuiltBlock): Promise<void> => {
    await net.importBlock(node, block)
    await net.setHead(node, block.hash)
  }
  for (const block of deployment.blocks) await follow(block)
  return {
    server: 'reth',
    url: node.http,
    pids: [node.pid as number],
    mayDiffer: true,
    follow,
    [Symbol.asyncDispose]: () => node.stop(),
  }
}
