/** The examples and the output that no scenario has, each with the test that covers it. */

export interface Elsewhere {
  /** The pages that have these examples. By default, any. */
  readonly source?: RegExp
  readonly command: RegExp
  readonly test: string
}

/** Examples that need a machine of their own, or a program that the scenarios' hosts lack. The first match counts. */
export const EXAMPLES_ELSEWHERE: readonly Elsewhere[] = [
  // Other nodes.
  { command: /\/var\/lib\/bsc\//, test: 'test/e2e/chains/bsc.e2e.test.ts' },
  { command: /^geth --/, test: 'test/e2e/chains/geth-dev.e2e.test.ts' },
  { command: /^drover state import history$/, test: 'test/e2e/history/upgrade.e2e.test.ts' },
  // This test makes the dump with reth if DROVER_RETH is set.
  { source: /state-dump\.md/, command: /^(?!.*drover)/, test: 'test/e2e/geth/state-sources.e2e.test.ts' },

  // These tests follow a whole page as it is printed, and compare the output that it shows.
  {
    source: /(local-cluster|attach|move-traffic)\.md/,
    command: /^(?!drover run)/,
    test: 'test/e2e/cli/tutorials.e2e.test.ts',
  },
  {
    source: /(three-machines|proxies)\.md/,
    command: /^(?!systemctl)/,
    test: 'test/e2e/cli/production-guide.e2e.test.ts',
  },
  { command: /^drover run --config cluster\//, test: 'test/e2e/cli/dev-grows.e2e.test.ts' },
  { command: /examples\/mirror\.ts/, test: 'test/e2e/clients/state-changes.e2e.test.ts' },

  // Installation.
  { command: /^npm install && npm test$/, test: '.ci/run' },
  { command: /^npm (install && npm start|start|run drover)\b/, test: 'test/e2e/cli/tutorials.e2e.test.ts' },
  {
    command: /^(npm install|alias drover=|npx drover|ln -sf \/opt\/drover)/,
    test: 'test/e2e/cli/package.e2e.test.ts',
  },

  // A service manager, or containers.
  { command: /^(kubectl|helm) /, test: 'test/containers/kubernetes.ts' },
  { command: /^(docker compose|chown -R 1000) /, test: 'test/containers/compose.ts' },
  { command: /^docker (build|run|push) /, test: 'test/chaos/deploy.chaos.ts' },
  { command: /^systemctl /, test: 'test/chaos/systemd/trial.ts' },
  {
    source: /install\.md/,
    command: /^(groupadd|useradd|chown|chmod|cp|mkdir|printf|install) /,
    test: 'test/chaos/systemd/guide.ts',
  },
]

/** Output that a healthy cluster does not print, and the file that asserts it. */
export const OUTPUT_ELSEWHERE: Readonly<Record<string, string>> = {
  'Following without rules': 'src/cluster/status/verdict.test.ts',
  'native module is not available': 'test/e2e/cli/native-fallback.e2e.test.ts',
  'the replica has the full state': 'test/e2e/geth/state-sources.e2e.test.ts',
  draining: 'src/cluster/status/truthful-status.test.ts',
  failed: 'test/e2e/cli/production-guide.e2e.test.ts',
  limited: 'test/e2e/cli/production-guide.e2e.test.ts',
  unknown: 'test/e2e/cli/production-guide.e2e.test.ts',
}
