/**
 * Runs a scenario: documented examples in an order in which each finds what it needs. A scenario has a simulated host to
 * itself, which reaches only the test's nodes. Its /etc, /var/lib and /mnt are temporary directories, so an example's
 * ports and most of its paths stay as printed. All other names are replaced.
 */
import assert from 'node:assert/strict'
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { type AddressInfo, connect, createServer } from 'node:net'
import { join } from 'node:path'
import { pipeline } from 'node:stream'
import type { TestContext } from 'node:test'
import type { Host } from '#test/chaos/hosts/host.ts'
import { prepareMachines } from '#test/chaos/hosts/machines.ts'
import { HostNetwork, missingForNetwork } from '#test/chaos/hosts/network.ts'
import { startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import { freePort } from '#test/support/free-port.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { EXAMPLES, variablesOf } from './documented.ts'

const WAIT_MS = 120_000
const SURVIVE_MS = 6_000
const APIS = 'eth,net,web3,debug'
export const SOCKET = '/var/lib/geth/geth.ipc'

interface Expectation {
  /** Replacements for this step only, such as a value for a placeholder. */
  readonly with?: Readonly<Record<string, string>>
  readonly prints?: RegExp
}

export type Step =
  /** Runs each matching example once. It must exit with 0. */
  | (Expectation & { readonly run: RegExp; readonly shell?: string })
  /**
   * Starts each matching example, and waits until it `prints` that, or else until it reports that it is ready. Then waits
   * until the command `until` succeeds, and stops the example, unless it is kept under a name.
   */
  | (Expectation & { readonly start: RegExp; readonly until?: string; readonly keep?: string })
  | { readonly stop: string }
  /** The rest is not from the docs. `prepare` runs once, and `until` as often as it takes to succeed. */
  | { readonly prepare: string }
  | { readonly until: string }
  | { readonly background: string }
  /** Runs a command that may fail or have to be interrupted, but must not crash. */
  | { readonly survives: string }

export interface Scenario {
  readonly name: string
  readonly env?: Readonly<Record<string, string>>
  readonly steps: readonly Step[]
}

/** Returns the examples that a step runs. */
export function commandsOf(step: Step): string[] {
  const pattern = ('run' in step && step.run) || ('start' in step && step.start)
  return [...new Set(EXAMPLES.map(({ command }) => command).filter((one) => pattern && pattern.test(one)))]
}

export const missingForScenarios = (): string | false =>
  missingForNetwork() ?? needs('geth', 'shells').skip ?? false

/** Runs scenarios side by side on one chain, each as a subtest. Returns what their examples have printed. */
export async function runScenarios(t: TestContext, scenarios: readonly Scenario[]): Promise<string> {
  await using stack = new AsyncDisposableStack()
  const network = stack.use(
    await HostNetwork.open(Object.fromEntries(scenarios.map((_, i) => [`h${i}`, {}]))),
  )
  const webSocketPort = await freePort()
  const apis = ['--http.api', APIS, '--ws', '--ws.port', String(webSocketPort), '--ws.api', APIS]
  const rig = await startAttachedRig({
    accounts: 20,
    slots: 20,
    seed: 'examples',
    history: 8,
    finalityLag: 2,
    payments: 1,
    client: { kind: 'ordinary', args: ['--cache', '128', '--nat', `extip:${network.testAddress}`, ...apis] },
  })
  stack.defer(() => rig.stop())
  rig.network.begin()

  const expose = (url: string) => relay(url, network.testAddress, stack)
  const names: Names = [
    [/\/(tmp|path\/to)\/\w+\.ipc/g, SOCKET],
    [/--client http:\S+/g, `--client ${await expose(rig.client.node.http)}`],
    [/--client ws:\S+/g, `--client ${await expose(`ws://127.0.0.1:${webSocketPort}`)}`],
    [/--chain mainnet/g, `--chain ${DEVNET_CHAIN_ID}`],
    [/http:\/\/(gateway|node1):/g, 'http://127.0.0.1:'],
    [/\b10\.0\.0\./g, '127.0.0.'],
    [/s3:\/\/\S+/g, './snapshots'],
    [/\/tmp\//g, './'],
    [/^sudo -u drover /g, ''],
    [/--requests \d+/g, ''],
  ]
  const secondNode = await expose(rig.twin)

  const outputs: string[] = []
  const run = async (scenario: Scenario, host: Host): Promise<void> => {
    const { PATH, ...machine } = await prepareMachines([host], [rig.socket])
    writeFileSync(join(host.dir, 'genesis.json'), readFileSync(rig.genesisFile))
    // There is no service manager, and the node is not the host's to restart.
    writeFileSync(join(host.dir, 'bin', 'systemctl'), '#!/bin/sh\necho "systemctl $*"\n', { mode: 0o755 })
    const env = {
      ...machine,
      PATH: `${PATH}`,
      HOME: host.dir,
      NODE_EXTRA_CA_CERTS: '', // the host's /etc has none
      CACHE_DIRECTORY: join(host.dir, 'cache'),
      STATE_DIRECTORY: join(host.dir, 'state'),
      SECOND_NODE: secondNode,
      DROVER_REQUESTS: '50',
      DROVER_RPC_THREADS: '1',
      DROVER_SYNC_DUTY_CYCLE: '100',
      DROVER_DRAIN_DELAY: '100ms',
      ...scenario.env,
    }
    await new Terminal(host, { env, names, outputs, t }).follow(scenario.steps).finally(() => host.kill())
  }
  await Promise.all(scenarios.map((one, i) => t.test(one.name, () => run(one, network.host(`h${i}`)))))
  return outputs.join('\n')
}

type Names = readonly (readonly [RegExp, string])[]

interface Session {
  readonly env: Readonly<Record<string, string>>
  readonly names: Names
  /** Receives the output of each example. */
  readonly outputs: string[]
  readonly t: TestContext
}

interface Job {
  readonly child: ChildProcess
  readonly ended: Promise<unknown>
  output: string
  isReady: boolean
}

class Terminal {
  readonly #host: Host
  readonly #session: Session
  readonly #kept = new Map<string, Job>()

  constructor(host: Host, session: Session) {
    this.#host = host
    this.#session = session
  }

  /** Takes every step. A failed example does not end the scenario, so that one run shows them all. */
  async follow(steps: readonly Step[]): Promise<void> {
    const failures: string[] = []
    try {
      for (const step of steps) await this.#take(step, failures)
    } catch (error) {
      failures.push(describe(error))
    }

    for (const [name, { output }] of this.#kept) {
      if (output.includes('process/bug')) failures.push(`${name} has crashed`)
      if (failures.length > 0) this.#session.t.diagnostic(`${name}:\n${output.slice(-2_000)}`)
    }
    assert.ok(failures.length === 0, failures.join('\n\n'))
  }

  async #take(step: Step, failures: string[]): Promise<void> {
    if ('run' in step) {
      for (const example of commandsOf(step))
        await this.#run(this.#localize(example, step), step).catch((error) => failures.push(describe(error)))
    } else if ('start' in step) {
      for (const example of commandsOf(step)) await this.#start(this.#localize(example, step), step)
    } else if ('stop' in step) {
      await stop(this.#kept.get(step.stop) ?? assert.fail(`${step.stop} was not started`))
    } else if ('background' in step) {
      await this.#start(step.background, { keep: step.background })
    } else if ('survives' in step) {
      const command = `timeout -s INT ${scaled(SURVIVE_MS) / 1_000} ${this.#localize(step.survives, {})} || true`
      await this.#run(command, {}).catch((error) => failures.push(describe(error)))
    } else if ('prepare' in step) {
      await this.#succeed(step.prepare)
    } else {
      await this.#until(step.until)
    }
  }

  /** Replaces the names in an example, and refuses it if a path is left that the host shares with this machine. */
  #localize(example: string, step: Expectation): string {
    let command = example
    for (const [from, to] of Object.entries(step.with ?? {})) command = command.replace(from, () => to)
    for (const [from, to] of this.#session.names) command = command.replace(from, to)

    assert.doesNotMatch(
      command,
      /(^|[\s=>'"]|ipc:|unix:)(~|\/(?!etc\/|var\/lib\/|mnt\/))/,
      'an unmapped path',
    )
    return command
  }

  async #run(command: string, { prints, shell }: Expectation & { readonly shell?: string }): Promise<void> {
    this.#check(command, await this.#succeed(command, shell), prints)
  }

  async #start(
    command: string,
    { prints, until, keep }: Expectation & { readonly until?: string; readonly keep?: string },
  ): Promise<void> {
    const [program, ...args] = this.#host.command(['sh', '-ec', `exec ${command}`], {
      env: this.#envFor(command),
    })
    const child = spawn(program, args, { stdio: ['ignore', 'pipe', 'pipe', 'ipc'] })
    const job: Job = { child, ended: once(child, 'exit'), output: '', isReady: false }
    for (const stream of [child.stdout, child.stderr]) stream?.on('data', (text) => (job.output += text))
    child.on('message', ({ kind }: { kind?: string }) => (job.isReady ||= kind === 'ready'))
    this.#kept.set(keep ?? command, job)

    const hasStarted = (): boolean => prints?.test(job.output) ?? job.isReady
    const hasSettled = () => hasStarted() || (child.exitCode ?? child.signalCode ?? undefined)
    await waitFor(command, WAIT_MS, hasSettled).catch(() => {}) // the assertion shows the output
    assert.ok(hasStarted(), `${command}\nhas not started:\n${job.output}`)

    if (until !== undefined) await this.#until(until)
    if (keep === undefined) await stop(job)
    this.#check(command, job.output, prints)
  }

  #check(command: string, output: string, prints: RegExp | undefined): void {
    this.#session.outputs.push(output)
    assert.ok(!output.includes('process/bug'), `${command}\n${output}`)
    assert.ok(prints?.test(output) ?? true, `${command}\ndid not print ${prints}:\n${output}`)
  }

  /** Leaves out the options of other commands, because drover would load those commands to check them. */
  #envFor(command: string): Record<string, string> {
    const own = variablesOf(command)
    const variables = Object.entries(this.#session.env)
    return Object.fromEntries(variables.filter(([name]) => !name.startsWith('DROVER_') || own.includes(name)))
  }

  async #until(command: string): Promise<void> {
    await waitFor(command, WAIT_MS, () => this.#succeed(`sleep 0.2; ${command}`))
  }

  async #succeed(command: string, shell = 'bash'): Promise<string> {
    const options = { env: this.#envFor(command), timeoutMs: scaled(WAIT_MS) }
    const { code, stdout, stderr } = await this.#host.run([shell, '-c', command], options)
    assert.ok(code === 0, `${command}\nexited with ${code}:\n${stdout}${stderr}`)
    return stdout + stderr
  }
}

async function stop({ child, ended }: Job): Promise<void> {
  child.kill('SIGINT')
  await waitFor('an example to stop', WAIT_MS, () => child.exitCode ?? child.signalCode ?? undefined)
  await ended
}

function describe(error: unknown): string {
  const { message, cause } = error as Error
  return cause === undefined ? message : `${message}\n${describe(cause)}`
}

/** Makes a node's loopback port reachable from the hosts, and returns its URL there. */
async function relay(url: string, address: string, stack: AsyncDisposableStack): Promise<string> {
  const { protocol, hostname, port } = new URL(url)
  const server = createServer((caller) => pipeline(caller, connect(Number(port), hostname), caller, () => {}))
  await once(server.listen(0, address), 'listening')
  stack.defer(() => void server.close())
  return `${protocol}//${address}:${(server.address() as AddressInfo).port}`
}
