/**
 * Test fixture: starts a gateway group and its control store in front of the replicas and masters of running
 * clusters.
 */
import { join } from 'node:path'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { freePort } from '#test/support/free-port.ts'
import type { Cluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'

const WAIT_MS = 60_000

export interface TestGatewayGroup extends AsyncDisposable {
  readonly urls: readonly string[]
  readonly gateways: readonly DroverProcess[]
  readonly members: readonly DroverProcess[]
  /** The command-line options that locate the control store. */
  readonly control: readonly string[]
  coordinator(): Promise<DroverProcess>
  /** Resolves when each gateway has served a read. */
  serving(): Promise<void>
}

export interface GatewayGroupOptions {
  /** Extra options, one list per gateway. Default: three gateways. */
  readonly gateways?: readonly (readonly string[])[]
  readonly members?: number
  /** The address of a running control store, used instead of starting members. */
  readonly store?: string | undefined
}

export async function startGatewayGroup(
  clusters: readonly [Cluster, ...Cluster[]],
  plan: GatewayGroupOptions = {},
): Promise<TestGatewayGroup> {
  const [{ dir }] = clusters
  const addresses = Array.from(
    { length: plan.store ? 0 : (plan.members ?? 1) },
    (_, i) => `unix:${join(dir, `c${i + 1}.sock`)}`,
  )
  const founders = ['--control-initial-cluster', addresses.map((address, i) => `${i + 1}=${address}`).join()]
  const members = addresses.map(
    (_, i) =>
      new DroverProcess(
        'control',
        'serve',
        '--control-id',
        `${i + 1}`,
        '--control-datadir',
        join(dir, `c${i + 1}`),
        ...founders,
      ),
  )
  const control = ['--control', plan.store ?? addresses.join(), '--control-cache-dir', dir]
  const links = ['--replicas', '--masters'].flatMap((flag) => [
    flag,
    clusters
      .map(
        ({
          gateway: {
            process: { args },
          },
        }) => args[args.indexOf(flag) + 1],
      )
      .join(),
  ])
  const urls: string[] = []
  const gateways: DroverProcess[] = []
  for (const more of plan.gateways ?? [[], [], []]) {
    const port = await freePort()
    urls.push(`http://127.0.0.1:${port}`)
    gateways.push(
      new DroverProcess(
        'gateway',
        '--id',
        `g${urls.length}`,
        '--port',
        `${port}`,
        ...links,
        ...control,
        ...more,
      ),
    )
  }
  const stop = async (): Promise<void> => {
    for (const group of [gateways, members]) await Promise.all(group.map((process) => process.stop()))
  }
  const serving = async (): Promise<void> => {
    for (const url of urls)
      await waitFor(`a block at ${url}`, WAIT_MS, () =>
        result(url, 'eth_getBlockByNumber', ['latest', false]),
      )
  }
  const coordinator = () =>
    waitFor(
      'a coordinator',
      WAIT_MS,
      async () =>
        gateways[(await Promise.all(urls.map(statusAt))).findIndex(({ group }) => group?.isCoordinator)],
    )
  try {
    await Promise.all([...members, ...gateways].map((process) => process.start()))
    await serving()
  } catch (cause) {
    await stop()
    throw new Error(
      `the gateways did not start\n${gateways.map(({ log }) => log.slice(-2_000)).join('\n')}`,
      { cause },
    )
  }
  return { urls, gateways, members, control, coordinator, serving, [Symbol.asyncDispose]: stop }
}

export async function statusAt(url: string): Promise<GatewayStatus> {
  return (await (await fetch(`${url}/status`)).json()) as GatewayStatus
}
