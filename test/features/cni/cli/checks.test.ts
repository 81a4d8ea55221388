/** Tests what the doctor concludes from CNI's networks and plugins. */

import { knownFact } from '../../../../src/adapters/doctor/fact.ts'
import { type CniFacts, checks } from '../../../../src/features/cni/cli/checks.ts'
import {
  type DoctorCase,
  registerTestsForDoctorChecks,
  unreadableFact,
} from '../../../cli/doctor/cases.ts'
import { doctorFactsOfHealthyHost } from '../../../cli/doctor/facts.ts'

const sound = (): CniFacts => ({
  ...doctorFactsOfHealthyHost(),
  cniConfDir: '',
  cni: knownFact({
    files: [],
    starlingFiles: [],
    unreadableFiles: [],
    versions: [],
    plugin: 'unknown',
  }),
})

const cases: readonly DoctorCase<CniFacts>[] = [
  [
    'cni-network',
    'warn',
    /00-a\.conf comes before/,
    {
      cni: knownFact({
        files: ['/c/00-a.conf', '/c/10-starling.conflist'],
        starlingFiles: ['/c/10-starling.conflist'],
        unreadableFiles: [],
        versions: ['1.0.0'],
        plugin: 'same',
      }),
    },
  ],
  [
    'cni-network',
    'warn',
    /cannot read \/c\/1: it is not JSON/,
    {
      cni: knownFact({
        files: ['/c/1'],
        starlingFiles: [],
        unreadableFiles: [{ path: '/c/1', why: 'it is not JSON: line 1, column 5' }],
        versions: [],
        plugin: 'unknown',
      }),
    },
  ],
  ['cni-network', 'fail', /is not there/, { cniConfDir: '/c' }],
  ['cni-network', 'unknown', /not to be seen/, { cni: unreadableFact }],
  [
    'cni-plugins',
    'fail',
    /no bridge/,
    {
      cni: knownFact({
        files: ['/c/10-starling.conflist'],
        starlingFiles: ['/c/10-starling.conflist'],
        unreadableFiles: [],
        versions: [],
        noVersionsReason: 'no bridge',
        plugin: 'unknown',
      }),
    },
  ],
  [
    'cni-plugins',
    'fail',
    /starling-ipam is missing/,
    {
      cni: knownFact({
        files: ['/c/1'],
        starlingFiles: ['/c/1'],
        unreadableFiles: [],
        versions: ['1.0.0'],
        plugin: 'absent',
      }),
    },
  ],
  [
    'cni-plugins',
    'warn',
    /not the plugin of this/,
    {
      cni: knownFact({
        files: ['/c/1'],
        starlingFiles: ['/c/1'],
        unreadableFiles: [],
        versions: ['1.0.0'],
        plugin: 'other',
      }),
    },
  ],
  [
    'cni-plugins',
    'ok',
    /CNI 1\.0\.0/,
    {
      cni: knownFact({
        files: ['/c/1'],
        starlingFiles: ['/c/1'],
        unreadableFiles: [],
        versions: ['1.0.0'],
        plugin: 'same',
      }),
    },
  ],
]

registerTestsForDoctorChecks(checks, sound, cases)
