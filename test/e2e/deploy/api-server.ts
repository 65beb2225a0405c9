/** A Kubernetes control plane: a real API server, and the controllers that turn a chart into pods. */
import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { generateKeyPairSync } from 'node:crypto'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { freePort } from '#test/support/free-port.ts'
import { KUBERNETES } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'

const START_MS = 180_000
const OUTPUT_BYTES_MAX = 16 * 1024 * 1024
const CONTROLLERS = `statefulset deployment replicaset horizontalpodautoscaling disruption serviceaccount garbagecollector
  endpointslice persistentvolume-binder pvc-protection`

export type ControlPlane = Awaited<ReturnType<typeof startControlPlane>>

/** Starts the control plane. Its default namespace enforces the `restricted` Pod Security Standard. */
export async function startControlPlane(dir: string, etcdUrls: readonly string[]) {
  const port = await freePort()
  const token = crypto.randomUUID()
  const [key, tokens, kubeconfig] = ['accounts.key', 'tokens', 'kubeconfig'].map((name) =>
    join(dir, name),
  ) as [string, string, string]
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
  writeFileSync(key, privateKey.export({ type: 'sec1', format: 'pem' }))
  writeFileSync(tokens, `${token},operator,1,system:masters\n`)
  const cluster = { server: `https://127.0.0.1:${port}`, 'certificate-authority': join(dir, 'apiserver.crt') }
  const access = {
    clusters: [{ name: 'test', cluster }],
    users: [{ name: 'test', user: { token } }],
    contexts: [{ name: 'test', context: { cluster: 'test', user: 'test' } }],
    'current-context': 'test',
  }
  writeFileSync(kubeconfig, JSON.stringify(access), { mode: 0o600 })

  const children: ChildProcess[] = []
  const start = (program: string, options: object): void => {
    const args = Object.entries(options).map(([name, value]) => `--${name}=${value}`)
    const child = spawn(join(KUBERNETES, 'bin', program), args, { stdio: 'ignore' })
    process.once('exit', () => child.kill('SIGKILL'))
    children.push(child)
  }
  const runner =
    (program: string) =>
    async (...args: readonly string[]): Promise<string> => {
      const options = { env: { HOME: dir, KUBECONFIG: kubeconfig }, maxBuffer: OUTPUT_BYTES_MAX }
      return (await promisify(execFile)(join(KUBERNETES, 'bin', program), args, options)).stdout
    }
  const plane = {
    kubeconfig,
    kubectl: runner('kubectl'),
    helm: runner('helm'),
    async [Symbol.asyncDispose]() {
      const running = children.filter(({ exitCode, signalCode }) => exitCode === null && signalCode === null)
      await Promise.all(running.map((child) => (child.kill('SIGKILL'), once(child, 'exit'))))
    },
  }
  start('kube-apiserver', {
    'etcd-servers': etcdUrls.join(),
    'bind-address': '127.0.0.1',
    'advertise-address': '127.0.0.1',
    'endpoint-reconciler-type': 'none',
    'secure-port': port,
    'disable-admission-plugins': 'TaintNodesByCondition',
    'kubelet-preferred-address-types': 'InternalIP',
    'service-cluster-ip-range': '10.96.0.0/16',
    'cert-dir': dir,
    'token-auth-file': tokens,
    'service-account-issuer': 'drover',
    'service-account-key-file': key,
    'service-account-signing-key-file': key,
  })
  await waitFor('the API server', START_MS, () =>
    plane.kubectl('label', 'namespace', 'default', 'pod-security.kubernetes.io/enforce=restricted'),
  )
  start('kube-controller-manager', {
    kubeconfig,
    controllers: CONTROLLERS.split(/\s+/).join(),
    'leader-elect': false,
    'secure-port': 0,
  })
  await waitFor('the controllers', START_MS, () => plane.kubectl('get', 'serviceaccount', 'default'))
  return plane
}
