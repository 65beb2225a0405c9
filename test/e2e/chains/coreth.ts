/** Starts Avalanche's C-Chain client (`coreth/main.go`), which mines a block whenever its pool has a transaction. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Alloc } from '#test/e2e/geth/devnet.ts'
import { freePort } from '#test/support/free-port.ts'
import { result } from '#test/support/json-rpc.ts'
import { CORETH } from '#test/support/prerequisites.ts'
import { ServerProcess } from '#test/support/server-process.ts'

export const CORETH_CHAIN_ID = 43_112

export interface Coreth {
  /** The HTTP address. The same port accepts WebSockets. */
  readonly url: string
  stop(): Promise<void>
}

/** Starts a new chain in memory, and waits until it serves JSON-RPC. Use it with `needs('coreth')`. */
export async function startCoreth({ alloc }: { readonly alloc: Alloc }): Promise<Coreth> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-coreth-'))
  const genesisFile = join(dir, 'genesis.json')
  writeFileSync(genesisFile, JSON.stringify({ alloc }))
  const port = await freePort()
  const url = `http://127.0.0.1:${port}`
  const server = new ServerProcess([CORETH, genesisFile, String(port)], join(dir, 'log'), () =>
    result(url, 'eth_chainId'),
  )
  const stop = async (): Promise<void> => {
    await server.kill('SIGKILL')
    rmSync(dir, { recursive: true, force: true })
  }
  try {
    await server.start()
  } catch (error) {
    await stop()
    throw error
  }
  return { url, stop }
}
