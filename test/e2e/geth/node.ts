/**
 * Runs an unmodified geth, or reth, without peers. It only receives the blocks that the test sends through the
 * Engine API.
 */
import assert from 'node:assert/strict'
import { type ChildProcess, spawn } from 'node:child_process'
import { createHmac } from 'node:crypto'
import { closeSync, mkdirSync, openSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { postText } from '#test/support/post-text.ts'
import { freePort } from '#test/support/free-port.ts'
import { RETH } from '#test/support/prerequisites.ts'
import { scaled } from '#test/support/wait.ts'

export type Json = Record<string, unknown>

/** Longer than any pause in a test, so a node that does not respond in time has failed. */
const RESPONSE_TIMEOUT_MS = 60_000

export interface NodeSettings {
  readonly geth: string
  readonly dir: string
  readonly genesisFile: string
  readonly jwtSecret: string
  readonly jwtFile: string
  readonly gasLimit: number
  /** Default: 7331, which differs from the chain ID. */
  readonly networkId?: bigint
  /** Scheme of the state trie. Default: hash, as an archive. */
  readonly scheme?: 'hash' | 'path'
  /**
   * An archive node (the default) has all states and namespaces. An ordinary node runs as an operator would
   * start it: default flags, recent states only, and an IPC socket. `reth` runs the binary in DROVER_RETH
   * instead of geth, also on default flags.
   */
  readonly kind?: 'archive' | 'ordinary' | 'reth'
  /** For the kind `reth`: a node that is built on reth, to run instead of DROVER_RETH. */
  readonly reth?: string
  readonly args: readonly string[]
  /** A simulated host to run on (test/chaos/hosts/host.ts). Default: this machine, on loopback. */
  readonly host?:
    | { readonly address: string; command(words: readonly string[]): [string, ...string[]] }
    | undefined
}

const API = 'eth,net,web3,debug,trace,txpool,admin,testing'
const START_MS = 30_000

export class GethNode {
  /** Changes take effect at the next start. */
  settings: NodeSettings
  readonly ports = { http: 0, ws: 0, auth: 0, peer: 0 }
  #process: ChildProcess | undefined
  #id = 0

  constructor(settings: NodeSettings) {
    this.settings = settings
    process.setMaxListeners(process.getMaxListeners() + 1)
    process.once('exit', () => this.#process?.kill('SIGKILL')) // a test that dies leaves no geth behind
  }

  get http(): string {
    return `http://${this.#address}:${this.ports.http}`
  }
  get webSocket(): string {
    return `ws://${this.#address}:${this.ports.ws}`
  }
  get #address(): string {
    return this.settings.host?.address ?? '127.0.0.1'
  }
  /** The IPC socket of an ordinary node. It serves every namespace. */
  get ipc(): string {
    return join(this.settings.dir, 'geth.ipc')
  }
  get pid(): number | undefined {
    return this.#process?.pid
  }

  async init(): Promise<void> {
    mkdirSync(this.settings.dir, { recursive: true })
    if (this.settings.kind === 'reth') return // it reads the genesis file at every start
    const more = this.settings.kind === 'ordinary' ? [] : ['--cache.preimages']
    await this.#run('init', ...more, this.settings.genesisFile)
  }

  /** Imports the blocks of an RLP file. Call it before the start. */
  async importChain(file: string): Promise<void> {
    await this.#run('import', '--gcmode', 'archive', file)
  }

  async #run(command: string, ...rest: readonly string[]): Promise<void> {
    const { geth, dir } = this.settings
    const log = openSync(join(dir, 'geth.log'), 'a')
    const args = [command, '--state.scheme', this.#scheme, '--datadir', dir, ...rest]
    const child = spawn(geth, args, { stdio: ['ignore', log, log] })
    const code = await new Promise((resolve) => child.once('exit', resolve))
    closeSync(log)
    if (code !== 0) throw new Error(`geth ${command} failed: ${this.logTail()}`)
  }

  /** Starts the node. Its ports stay the same after a restart. */
  async start(): Promise<void> {
    for (const name of ['http', 'ws', 'auth', 'peer'] as const) this.ports[name] ||= await freePort()
    const { settings, ports } = this
    const log = openSync(join(settings.dir, 'geth.log'), 'a')
    const isReth = settings.kind === 'reth'
    const binary = isReth ? (settings.reth ?? RETH ?? assert.fail('DROVER_RETH is not set')) : settings.geth
    const args = [
      ...(isReth ? this.#rethFlags : this.#gethFlags),
      ...['--datadir', settings.dir, '--http', '--http.port', String(ports.http)],
      ...['--authrpc.port', String(ports.auth), '--authrpc.jwtsecret', settings.jwtFile],
      ...(settings.host === undefined ? [] : ['--http.addr', '0.0.0.0', '--authrpc.addr', '0.0.0.0']),
      ...settings.args,
    ]
    const [program, ...words] = settings.host?.command([binary, ...args]) ?? [binary, ...args]
    const child = spawn(program, words, { stdio: ['ignore', log, log] })
    closeSync(log)
    this.#process = child
    for (const end = Date.now() + scaled(START_MS); ;) {
      if (child.exitCode !== null || Date.now() > end)
        throw new Error(`${binary} did not start: ${this.logTail()}`)
      // A node opens its ports one after the other.
      const chainId = this.engine('eth_chainId').then(() => this.rpc('eth_chainId'))
      if (await chainId.catch(() => undefined)) return
      await sleep(50)
    }
  }

  get #scheme(): 'hash' | 'path' {
    return this.settings.scheme ?? (this.settings.kind === 'ordinary' ? 'path' : 'hash')
  }

  get #gethFlags(): string[] {
    const { networkId = 7_331, kind } = this.settings
    return [
      ...['--networkid', String(networkId), '--port', '0', '--nodiscover'],
      // Without peers, a young chain must not wait for a snapshot.
      ...['--syncmode', 'full', '--state.scheme', this.#scheme],
      ...(kind === 'ordinary' ? [] : this.#archiveFlags),
    ]
  }

  get #rethFlags(): string[] {
    return [
      ...['node', '--chain', this.settings.genesisFile, '--ipcpath', this.ipc],
      ...['--disable-discovery', '--nat', 'none', '--addr', '127.0.0.1', '--port', String(this.ports.peer)],
      // By default it logs to the home directory, and reserves gigabytes for a cache.
      ...['--log.file.max-files', '0', '--color', 'never', '--engine.cross-block-cache-size', '64'],
    ]
  }

  get #archiveFlags(): string[] {
    return [
      ...['--gcmode', 'archive', '--cache.preimages', '--cache', '256', '--maxpeers', '0', '--ipcdisable'],
      ...['--http.api', API, '--ws', '--ws.port', String(this.ports.ws), '--ws.api', API],
      ...['--miner.gaslimit', String(this.settings.gasLimit)],
    ]
  }

  get isRunning(): boolean {
    const child = this.#process
    return child !== undefined && child.exitCode === null && child.signalCode === null
  }

  /** Stops the process with SIGSTOP. Requests wait until it is resumed. */
  pause(): void {
    this.#process?.kill('SIGSTOP')
  }

  resume(): void {
    this.#process?.kill('SIGCONT')
  }

  /**
   * Stops the node. SIGINT is a clean stop. After SIGKILL a geth with a short chain has lost its recent
   * state, so reset it and replay the chain.
   */
  async stop(signal: 'SIGINT' | 'SIGKILL' = 'SIGINT'): Promise<void> {
    const child = this.#process
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return
    const exited = new Promise((resolve) => child.once('exit', resolve))
    child.kill(signal)
    await exited
  }

  async reset(): Promise<void> {
    await this.stop('SIGKILL')
    rmSync(this.settings.dir, { recursive: true, force: true })
    await this.init()
    await this.start()
  }

  logTail(lines = 15): string {
    return readFileSync(join(this.settings.dir, 'geth.log'), 'utf8').split('\n').slice(-lines).join('\n')
  }

  rpc(method: string, ...params: unknown[]): Promise<unknown> {
    return this.#post(this.http, method, params, {})
  }

  /** Calls a method on the authenticated Engine API port (JWT, HS256). */
  engine(method: string, ...params: unknown[]): Promise<unknown> {
    const text = (value: unknown) => Buffer.from(JSON.stringify(value)).toString('base64url')
    const head = `${text({ alg: 'HS256', typ: 'JWT' })}.${text({ iat: Math.floor(Date.now() / 1_000) })}`
    const key = Buffer.from(this.settings.jwtSecret, 'hex')
    const signature = createHmac('sha256', key).update(head).digest('base64url')
    const url = `http://${this.#address}:${this.ports.auth}`
    return this.#post(url, method, params, { authorization: `Bearer ${head}.${signature}` })
  }

  async #post(
    url: string,
    method: string,
    params: unknown[],
    headers: Record<string, string>,
  ): Promise<unknown> {
    const body = JSON.stringify({ jsonrpc: '2.0', id: ++this.#id, method, params })
    const text = await postText(url, body, {
      headers,
      signal: AbortSignal.timeout(scaled(RESPONSE_TIMEOUT_MS)),
    })
    const response = JSON.parse(text) as { result?: unknown; error?: { message: string } }
    if (response.error !== undefined)
      throw new Error(`${method}: ${response.error.message}`, { cause: response.error })
    return response.result
  }
}
