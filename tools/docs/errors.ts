/** Renders docs/reference/errors.md from the table of error codes, and compares that table with the sources. */
import { globSync, readFileSync } from 'node:fs'
import { ERROR_SECTIONS, type ErrorSection } from '#base/lib/fault-codes.ts'

const TABLE = 'src/base/lib/fault-codes.ts'
const FAULT = /(?:new Fault\(\s*|errorReply\(\s*|code: |faultCode\(error\) \?\? )'([a-z-]+\/[a-z-]+)'/g

export function renderErrors(): string {
  const sections = ERROR_SECTIONS.map(({ heading, introduction, codes }: ErrorSection) => {
    const rows = Object.entries(codes).map(
      ([code, { cause, remedy }]) => `| \`${code}\` | ${cause} | ${remedy} |`,
    )
    const table = ['| code | cause | remedy |', '|---|---|---|', ...rows].join('\n')
    return [`## ${heading}`, introduction, table].filter(Boolean).join('\n\n')
  })
  return `# Errors

This page explains each code with which a Drover process or command fails, and what to do about it. It is generated from the table of
codes by \`node tools/docs.ts\`. For the errors that callers get, see [Retryable errors](retry-reasons.md) and
[Differences from geth](differences-from-geth.md).

A fatal error is the last thing that a process prints, in the form \`drover: MESSAGE [CODE]\`, even when the log defaults
to JSON because stderr is not a terminal. Only an explicit \`--log-format json\` turns it into a log record with the
fields \`message\` and \`code\`. Colours and progress bars appear only on a terminal, and are disabled if \`NO_COLOR\` is set
or \`TERM\` is \`dumb\`.

${sections.join('\n\n')}
`
}

/** Lists the codes that the product can throw. */
export function thrownCodes(): ReadonlySet<string> {
  const sources = globSync('src/**/*.ts').filter(
    (file) => !/\.(test|contract)\.ts$|\/testing\/|\/gen\//.test(file),
  )
  return new Set(
    sources.flatMap((file) => [...readFileSync(file, 'utf8').matchAll(FAULT)].map(([, code = '']) => code)),
  )
}

/** Reports the codes that are thrown but not in the table, in the table but never thrown, or in it twice. */
export function errorCodeDrift(
  thrown: ReadonlySet<string>,
  sections: readonly ErrorSection[] = ERROR_SECTIONS,
): string[] {
  const listed = sections.flatMap(({ codes }) => Object.keys(codes))
  return [
    ...[...thrown].filter((code) => !listed.includes(code)).map((code) => `does not explain ${code}`),
    ...listed.filter((code) => !thrown.has(code)).map((code) => `explains ${code}, which nothing throws`),
    ...listed.filter((code, index) => listed.indexOf(code) < index).map((code) => `explains ${code} twice`),
  ].map((problem) => `${TABLE} ${problem}`)
}
