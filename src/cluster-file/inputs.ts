/** Checks the variables and files that the cluster file refers to, which differ between machines. */
import { createPrivateKey, X509Certificate } from 'node:crypto'
import { accessSync, constants, readFileSync } from 'node:fs'
import { loadCredentials } from '#runtime/accepted-credentials.ts'
import { environmentName, type FileOptions } from '#options/parse.ts'
import { loadJwtSecret, loadSecretFile } from '#runtime/secret.ts'
import { loadCertificate, loadIdentity } from '#runtime/tls.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import { type Machine, mistakesFault } from './cluster-file.ts'
import { type ClusterContext, requireMachine } from './machine.ts'

/** The files that a process reads at its start. */
const INPUT_FILES = /^(.*-(file|cert|key|ca)|genesis|engine-jwt|keys)$/

/**
 * Returns this machine with the processes that `--roles` selects, after checking their variables and files.
 *
 * @throws Fault options/machine, options/config-file
 */
export function checkMachine(cluster: ClusterContext, roles = 'all'): Machine {
  const machine = requireMachine(cluster)
  const processes = machine.processes.filter(
    ({ role }) => roles === 'all' || (role === 'master') === (roles === 'master'),
  )
  checkInputs(processes.map(({ options }) => options))
  return { ...machine, processes }
}

/** Checks that processes with these options have what they need to start. @throws Fault options/config-file */
export function checkInputs(processes: readonly FileOptions[]): void {
  const mistakes = new Set<string>()
  for (const options of processes)
    for (const [flag, { source, unset }] of Object.entries(options)) {
      if (process.env[environmentName(flag)] !== undefined) continue
      try {
        if (unset !== undefined) mistakes.add(`${source}: the variable ${unset} is not set`)
        else checkFile(flag, options)
      } catch (error) {
        mistakes.add(
          `${source}: ${error instanceof Fault ? '' : 'cannot read this file: '}${messageOf(error)}`,
        )
      }
    }
  if (mistakes.size > 0) throw mistakesFault([...mistakes])
}

/** Checks the file of API keys. Only a reload does, because a gateway can start with the last accepted keys. @throws Fault options/keys */
export async function checkKeys({ processes }: Machine): Promise<void> {
  const path = processes.find(({ role }) => role === 'gateway')?.options['keys']?.text ?? 'control'
  if (path === 'control' || process.env[environmentName('keys')] !== undefined) return
  const [{ installCommittedWasm }, { readKeys }] = await Promise.all([
    import('#runtime/wasm.ts'),
    import('#options/key-file.ts'),
  ])
  installCommittedWasm()
  readKeys(path)
}

/** Returns the text of a file, or undefined if it cannot be read. */
export function contentsOf(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return undefined // it may be another user's, or a variable may override its path
  }
}

function checkFile(flag: string, options: FileOptions): void {
  const pathOf = (one: string) => process.env[environmentName(one)] ?? options[one]?.text
  const path = pathOf(flag) ?? ''
  if (
    !INPUT_FILES.test(flag) ||
    path === 'control' ||
    process.env[environmentName(flag.replace(/-file$/, ''))]
  )
    return
  accessSync(path, constants.R_OK)
  if (/(secret|token)-file$/.test(flag)) loadSecretFile(flag, path)
  if (flag === 'tls-key')
    loadIdentity({ tlsCertPath: pathOf('tls-cert'), tlsKeyPath: path, tlsCaPath: pathOf('tls-ca') })
  if (flag === 'https-key') loadCertificate(pathOf('https-cert'), path)
  if (/^(etcd|kafka)-(ca|cert)$/.test(flag)) loadCredentials((read) => new X509Certificate(read(path)))
  if (flag === 'etcd-key') loadCredentials((read) => createPrivateKey(read(path)))
  if (flag === 'engine-jwt') loadJwtSecret(path)
}
