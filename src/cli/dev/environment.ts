/** The environment that the roles of `drover dev` inherit. */
import type { ClusterFile } from '#service/cluster-file/cluster-file.ts'
import type { Process } from '#service/cluster-file/processes.ts'
import { environmentName } from '#service/options/parse.ts'
import { NODE_URL_VARIABLE } from './cluster-file.ts'
import { devOptions } from './options.ts'

/**
 * Deletes the environment variables that would override the cluster file. For example, DROVER_PORT would
 * apply to every role, and DROVER_FEED may name another cluster's feed. The variables that the file refers to
 * are kept, and so is DROVER_SECRET_FILE.
 */
export function unsetOverrides({ machines, text }: ClusterFile): void {
  const flags = machines.flatMap(({ processes }) => processes).flatMap(({ options }) => Object.keys(options))

  // Find the names in `${NAME}`, except in comments.
  const referenced = new Set(text.replaceAll(/(^|\s)#.*/g, '').match(/(?<=\$\{)\w+/g))

  for (const flag of [...flags, ...Object.values(devOptions).map((spec) => spec.flag)])
    if (flag !== 'secret-file' && !referenced.has(environmentName(flag)))
      delete process.env[environmentName(flag)]
}

/**
 * Returns the names of the variables to hide from a process: those that hold the node's URL, unless the
 * process needs it. That URL may contain an API key.
 */
export function withheldVariables({ role, options }: Process): string[] {
  const isUsed = (url = '') =>
    role === 'master' || Object.values(options).some(({ text }) => text.includes(url))
  return [NODE_URL_VARIABLE, environmentName('client')].filter((name) => !isUsed(process.env[name]))
}

/** Describes where the roles get the cluster's secret. */
export function describeSecret({ document: { options } }: ClusterFile): string {
  if (process.env['DROVER_SECRET'] !== undefined) return 'in DROVER_SECRET'
  const path = process.env['DROVER_SECRET_FILE'] ?? options['secret-file']?.text
  if (path !== undefined) return `${path} (for --secret-file)`
  return options['secret'] ? 'in the cluster file' : 'none'
}
