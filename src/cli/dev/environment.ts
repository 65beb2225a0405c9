/** The environment that the roles of `drover dev` inherit. */
import type { ClusterFile } from '#service/cluster-file/cluster-file.ts'
import type { Process } from '#service/cluster-file/processes.ts'
import { environmentName } from '#service/options/parse.ts'
import { NODE_URL_VARIABLE } from './cluster-file.ts'
import { devOptions } from './options.ts'

/**
 * Deletes the variables that would override the file: DROVER_PORT would apply to every role, and DROVER_FEED may name
 * another cluster's feed. Those that the file refers to remain.
 */
export function unsetOverrides({ machines, text }: ClusterFile): void {
  const flags = machines.flatMap(({ processes }) => processes).flatMap(({ options }) => Object.keys(options))
  const referenced = new Set(text.replaceAll(/(^|\s)#.*/g, '').match(/(?<=\$\{)\w+/g))
  for (const flag of [...flags, ...Object.values(devOptions).map((spec) => spec.flag)])
    if (flag !== 'secret-file' && !referenced.has(environmentName(flag)))
      delete process.env[environmentName(flag)]
}

/** Returns the variables with the node's URL, which may contain an API key, that a process does not need. */
export function withheldVariables({ role, options }: Process): string[] {
  const isUsed = (url = '') =>
    role === 'master' || Object.values(options).some(({ text }) => text.includes(url))
  return [NODE_URL_VARIABLE, environmentName('client')].filter((name) => !isUsed(process.env[name]))
}

/** Says where the roles get the cluster's secret. */
export function describeSecret({ document: { options } }: ClusterFile): string {
  if (process.env['DROVER_SECRET'] !== undefined) return 'in DROVER_SECRET'
  const path = process.env['DROVER_SECRET_FILE'] ?? options['secret-file']?.text
  if (path !== undefined) return `${path} (for --secret-file)`
  return options['secret'] ? 'in the cluster file' : 'none'
}
