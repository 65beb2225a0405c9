/**
 * The cluster of the upgrade scenario. Its command lines are spelled out here, because both builds must accept the
 * same ones, as they would after an operator's restart.
 */
import assert from 'node:assert/strict'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { environmentFor } from '#test/bench/workload/other-checkout.ts'
import { EtcdProcess } from '#test/e2e/control/rig.ts'
import { DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { localSecretVariables } from '#test/support/local-secret.ts'
import { freePort } from '#test/support/free-port.ts'
import { makeBrokers } from '#test/support/kafka-broker.ts'
import type { Stack } from '#test/chaos/chaos.ts'

export const GATEWAYS = ['g1', 'g2']
const FULL_SPEED = '--sync-duty-cycle=100'

export interface Member {
  readonly id: string
  readonly process: DroverProcess
  /** Of the HTTP port that has its metrics. */
  readonly url: string
}

/** What callers have: the public URLs of the gateways, and an API key. */
export interface Access {
  readonly urls: readonly string[]
  readonly key: string
}

export class MixedCluster {
  readonly dir: string
  readonly members: Member[] = []
  readonly #ends: AsyncDisposableStack
  #feed = ''
  #control = ''

  constructor(dir: string, ends: AsyncDisposableStack) {
    mkdirSync(dir)
    Object.assign(process.env, localSecretVariables(dir))
    this.dir = dir
    this.#ends = ends
  }

  /**
   * Starts two masters, two replicas and a group of two gateways, which find each other by gossip. Between them they
   * have each kind of store: synced state, a trie, state fetched on demand, and a master's local store.
   *
   * @param node.client the IPC socket of the node
   * @param node.chainFlags further options of both masters
   */
  async start(
    stack: Stack,
    build: string,
    node: { readonly client: string; readonly chainFlags: readonly string[] },
  ): Promise<Access> {
    await (stack === 'kafka' ? this.#startKafkaAndEtcd() : this.#startEmbedded(build))
    await this.run(build, 'key', 'add', 'anonymous', ...this.#controlFor('operator'))
    const key = /^[\w-]{16,}$/m.exec(
      await this.run(build, 'key', 'add', 'shop', ...this.#controlFor('operator')),
    )?.[0]
    const seeds = `--join=${this.linkOf('m1')},${this.linkOf('m2')}`
    const master = (id: string, ...more: string[]) =>
      this.#add(build, id, [
        'master',
        ...this.#own(id),
        seeds,
        `--feed=${this.#feed}`,
        `--client=ipc:${node.client}`,
        ...node.chainFlags,
        ...more,
      ])
    const gateway = async (id: string) => {
      const port = await freePort()
      const own = [`--id=${id}`, `--listen=${this.linkOf(id)}`, `--port=${port}`, seeds, '--keys=control']
      await this.#add(build, id, ['gateway', ...own, ...this.#controlFor(id)], '--admin-port')
      return `http://127.0.0.1:${port}`
    }
    await Promise.all([
      master('m1', '--local-proving=off'),
      master('m2', '--local-proving=auto', `--state-from=${this.linkOf('r1')}`, FULL_SPEED),
    ])
    const [urls] = await Promise.all([
      Promise.all(GATEWAYS.map(gateway)),
      this.#addReplica(build, 'r1', seeds, '--state=sync', '--trie'),
      this.#addReplica(build, 'r2', seeds, '--state=on-demand'),
    ])
    return { urls, key: key ?? assert.fail('drover key add printed no key') }
  }

  /** Starts a replica with a trie. It takes no part in gossip, so `source` is its only way to the full state. */
  addLoneReplica(build: string, source: string): Promise<Member> {
    const peers = [`--feed=${this.#feed}`, `--chain=${DEVNET_CHAIN_ID}`, `--masters=${this.linkOf('m1')}`]
    return this.#addReplica(build, `lone${this.members.length}`, ...peers, '--trie', source)
  }

  member(id: string): Member {
    return this.members.find((one) => one.id === id) ?? assert.fail(`there is no member ${id}`)
  }

  linkOf(id: string): string {
    return `unix:${join(this.dir, `${id}.sock`)}`
  }

  /** Runs a command of a build, and returns its output. @throws if it fails */
  async run(build: string, ...words: readonly string[]): Promise<string> {
    const { code, output } = await DroverProcess.runFrom(build, ...words)
    assert.equal(code, 0, `drover ${words.join(' ')}:\n${output}`)
    return output
  }

  async #startEmbedded(build: string): Promise<void> {
    this.#feed = this.linkOf('feed')
    const hosting = [`--datadir=${join(this.dir, 'feed')}`, `--listen=${this.#feed}`]
    await this.#add(build, 'feed', ['feed', 'serve', ...hosting], '--metrics-port')
    const addresses = ['c1', 'c2', 'c3'].map((id) => this.linkOf(id))
    const founders = `--control-initial-cluster=${addresses.map((one, i) => `${i + 1}=${one}`).join()}`
    await Promise.all(
      [1, 2, 3].map((id) => {
        const own = [`--control-id=${id}`, `--control-datadir=${join(this.dir, `c${id}`)}`]
        return this.#add(build, `c${id}`, ['control', 'serve', ...own, founders], '--control-port')
      }),
    )
    this.#control = addresses.join()
  }

  async #startKafkaAndEtcd(): Promise<void> {
    const { brokers, end } = await makeBrokers(1)
    this.#ends.defer(end)
    const address = `127.0.0.1:${await freePort()}`
    const peer = `http://127.0.0.1:${await freePort()}`
    const etcd = new EtcdProcess([
      `--data-dir=${join(this.dir, 'etcd')}`,
      `--initial-cluster=default=${peer}`,
      ...['listen-peer-urls', 'initial-advertise-peer-urls'].map((flag) => `--${flag}=${peer}`),
      ...['listen-client-urls', 'advertise-client-urls'].map((flag) => `--${flag}=http://${address}`),
    ])
    this.#ends.defer(() => etcd.kill('SIGKILL'))
    await Promise.all([etcd, ...brokers].map((one) => one.start()))
    this.#feed = `kafka://${brokers[0]?.address}/drover`
    this.#control = `etcd://${address}`
  }

  #own(id: string): string[] {
    return [`--id=${id}`, `--datadir=${join(this.dir, id)}`, `--listen=${this.linkOf(id)}`]
  }

  #controlFor(id: string): string[] {
    return [`--control=${this.#control}`, `--control-cache-dir=${join(this.dir, id)}`]
  }

  #addReplica(build: string, id: string, ...more: readonly string[]): Promise<Member> {
    const threads = ['--rpc-threads=1', '--compute-threads=0']
    return this.#add(build, id, ['replica', ...this.#own(id), ...threads, FULL_SPEED, ...more])
  }

  async #add(build: string, id: string, words: readonly string[], portFlag = '--port'): Promise<Member> {
    const port = await freePort()
    const process = new DroverProcess(...words, `${portFlag}=${port}`, '--log-format=text')
    const member = { id, process, url: `http://127.0.0.1:${port}` }
    this.members.push(member)
    this.#ends.defer(async () => void (await process.kill('SIGKILL')))
    await startFrom(build, member)
    return member
  }
}

/** Starts a member from a build, on the data directory that it already has. */
export async function startFrom(build: string, { process }: Member): Promise<void> {
  await process.from(build, environmentFor(build)).start()
}
