/**
 * Tests the Kubernetes manifests without a kubelet: a real API server validates them, and their command lines
 * run on loopback.
 */
import { execFileSync, spawn } from 'node:child_process'
import { generateKeyPairSync } from 'node:crypto'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { startControlRig } from '#test/e2e/control/rig.ts'
import { freePort } from '#test/support/free-port.ts'
import { Anvil } from '#test/support/anvil.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import { WORKLOADS } from '#tools/deploy/kubernetes.ts'
import { ROOT } from '#tools/release/bundle.ts'

const WAIT_MS = 180_000

/**
 * Applies the manifests. Unknown fields are errors, and so is a pod that violates the `restricted` Pod
 * Security Standard.
 */
export async function applyManifests(dir: string): Promise<void> {
  await using etcd = await startControlRig('etcd', {
    flags: ['--election-timeout=2000', '--heartbeat-interval=200'],
  })
  const key = join(dir, 'accounts.key')
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
  writeFileSync(key, privateKey.export({ type: 'sec1', format: 'pem' }))
  const [port, token] = [await freePort(), crypto.randomUUID()]
  writeFileSync(join(dir, 'tokens'), `${token},operator,1,system:masters\n`)
  const options = {
    'etcd-servers': etcd.members.map((member) => `http://127.0.0.1:${member.port}`).join(),
    'bind-address': '127.0.0.1',
    'advertise-address': '127.0.0.1',
    'endpoint-reconciler-type': 'none',
    'secure-port': port,
    'cert-dir': dir,
    'token-auth-file': join(dir, 'tokens'),
    'service-account-issuer': 'drover',
    'service-account-key-file': key,
    'service-account-signing-key-file': key,
  }
  const server = spawn(
    'kube-apiserver',
    Object.entries(options).map(([name, value]) => `--${name}=${value}`),
    { stdio: 'ignore' },
  )
  const ended = once(server, 'exit')
  const access = [
    `--server=https://127.0.0.1:${port}`,
    `--token=${token}`,
    `--certificate-authority=${dir}/apiserver.crt`,
    `--cache-dir=${dir}`,
    '--kubeconfig=/dev/null',
  ]
  const kubectl = (...words: readonly string[]): unknown =>
    execFileSync('kubectl', [...access, ...words], { stdio: 'pipe' })
  try {
    await waitFor('the API server', WAIT_MS, () =>
      kubectl('label', 'namespace', 'default', 'pod-security.kubernetes.io/warn=restricted'),
    )
    kubectl(
      'apply',
      '--validate=strict',
      '--warnings-as-errors',
      '-f',
      join(ROOT, 'deploy', 'kubernetes.yaml'),
    )
  } finally {
    server.kill('SIGKILL')
    await ended
  }
}

/**
 * Runs each pod's command on its own address. All must become ready, and each gateway must follow the
 * execution client.
 */
export async function runPods(dir: string): Promise<void> {
  await using stack = new AsyncDisposableStack()
  const anvil = stack.adopt(await Anvil.plain('--block-time', '2'), (it) => it.stop())
  const feed = `127.0.0.1:${await freePort()}`
  const start = (words: readonly string[]): Promise<unknown> =>
    stack.adopt(new DroverProcess(...words), (it) => it.stop()).start(WAIT_MS)
  await start(['feed', 'serve', '--datadir', join(dir, 'feed'), '--listen', feed])
  const runPod = async (
    { role, args, probePort }: (typeof WORKLOADS)[number],
    index: number,
  ): Promise<void> => {
    const values = {
      POD_NAME: `drover-${role}-${index}`,
      POD_IP: addressOf(role, index),
      POD_INDEX: String(index),
      FEED: feed,
    }
    await start(
      args.map((word) =>
        word
          .replaceAll(/\$\((\w+)\)/g, (_, name: keyof typeof values) => values[name])
          .replaceAll(/drover-(\w+)-(\d)\.drover-\1/g, (_, other: string, i: string) =>
            addressOf(other, Number(i)),
          )
          .replace('0.0.0.0', values.POD_IP)
          .replace(/^ws:.*/, anvil.http)
          .replace(/^\/data/, join(dir, values.POD_NAME)),
      ),
    )
    await waitFor(
      values.POD_NAME,
      WAIT_MS,
      async () => (await fetch(`http://${values.POD_IP}:${probePort}/ready`)).ok || undefined,
    )
    if (role !== 'gateway') return
    const head = await anvil.headNumber()
    await waitFor(
      'a new block',
      WAIT_MS,
      async () =>
        Number(await result(`http://${values.POD_IP}:8545`, 'eth_blockNumber', [])) > head || undefined,
    )
  }
  await Promise.all(
    WORKLOADS.flatMap((workload) => Array.from({ length: workload.pods }, (_, i) => runPod(workload, i + 1))),
  )
}

function addressOf(role: string, index: number): string {
  return `127.77.${WORKLOADS.findIndex((workload) => workload.role === role)}.${index}`
}
