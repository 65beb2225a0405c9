/** Checks the variables and files that the cluster file refers to, which differ between machines. */
import { createPrivateKey, X509Certificate } from 'node:crypto'
import { accessSync, constants, readFileSync } from 'node:fs'
import { ACCEPTED_CREDENTIALS } from '#cli/shared/accepted-credentials.ts'
import { environmentName, type FileOptions } from '#cli/shared/options/parse.ts'
import { loadSecretFile } from '#cli/shared/secret.ts'
import { loadCertificate, loadIdentity } from '#cli/shared/tls.ts'
import type { Logger } from '#io/logger.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import { type Machine, mistakesFault } from './cluster-file.ts'
import { type ClusterContext, requireMachine } from './machine.ts'

/** The files that a process reads at its start. */
const INPUT_FILES = /^(.*-(file|cert|key|ca)|genesis|engine-jwt|keys)$/
/** Those that it reads with `loadCredentials`. */
const KEPT_FILES = /^(.*(secret|token)-file|(tls|https|etcd)-(cert|key|ca))$/
/** Linux starts no process with a variable of 128 KiB. */
const VARIABLE_BYTES_MAX = 120 * 1024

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

/** Keeps a process's credentials in memory. Returns a function that gives the variables for each of its starts. */
export function keepCredentials(options: FileOptions, log: Logger): () => Record<string, string> {
  const files = Object.entries(options).flatMap(([flag, { text }]) =>
    KEPT_FILES.test(flag) ? [[text, contentsOf(text)]] : [],
  )
  const accepted = JSON.stringify(Object.fromEntries(files))
  return () => {
    try {
      checkInputs([options])
      return {}
    } catch (error) {
      if (Buffer.byteLength(accepted) > VARIABLE_BYTES_MAX) return {}
      log.error('a file is rejected; using the last accepted credentials', { error: messageOf(error) })
      return { [ACCEPTED_CREDENTIALS]: accepted }
    }
  }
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
  if (/^(etcd|kafka)-(ca|cert)$/.test(flag)) void new X509Certificate(readFileSync(path, 'utf8'))
  if (flag === 'etcd-key') createPrivateKey(readFileSync(path, 'utf8'))
}
