// Turns the JSON lines of a record into what the page shows: lanes, events and messages.
//
// The types of the messages are the student's own, so the page guesses what they mean from the
// names of their methods and fields. It takes roles, votes and logs from `inspect()` alone.

const FIRST_CLERK = 1000;
const FATES = { request_lost: 'lost', reply_lost: 'lost', unreachable: 'cannot get through' };

function readRun(text) {
  const [head, ...lines] = text.trim().split('\n').map(parse);
  if (!head.failure) dropShutdown(lines);
  const reader = new Reader(lines);
  for (const line of lines) reader[line.kind]?.(line);
  return reader.finish(head, lines.at(-1)?.t ?? 0);
}

// JavaScript rounds large numbers, such as a clerk's id. Newer browsers can keep their digits.
function parse(line) {
  const exact = (_, value, context) =>
    /^-?\d{16,}$/.test(context?.source) ? BigInt(context.source) : value;
  return JSON.parse(line, /\d{16}/.test(line) ? exact : undefined);
}

// A test that has passed crashes all its servers at the end, which would only distract.
function dropShutdown(lines) {
  const end = lines.at(-1)?.t;
  const isShutdown = line =>
    line?.t === end && (['crash', 'links'].includes(line.kind) || line.topic === 'TEST');
  while (lines.length > 0 && isShutdown(lines.at(-1))) lines.pop();
}

// A value of a message, written much as Rust would.
function textOf(value) {
  if (Array.isArray(value)) return `[${value.map(textOf).join(', ')}]`;
  if (typeof value === 'string') return JSON.stringify(value);
  if (value === null || typeof value !== 'object') return String(value);
  // Lists go last, so that they push no term or index out of view.
  const fields = Object.entries(value).sort(([, a], [, b]) => Array.isArray(a) - Array.isArray(b));
  return `{ ${fields.map(([name, field]) => `${name}: ${textOf(field)}`).join(', ')} }`;
}

function arraysIn(value) {
  if (Array.isArray(value)) return [value];
  return value !== null && typeof value === 'object' ? Object.values(value).flatMap(arraysIn) : [];
}

// Whether a reply says yes or no. Undefined if it has no field that would tell.
function answerIn(reply) {
  if (typeof reply === 'boolean') return reply;
  const isAnswer = ([name, field]) =>
    typeof field === 'boolean' && /grant|vote|success|accept|^ok$/i.test(name);
  return Object.entries(reply ?? {}).find(isAnswer)?.[1];
}

function topicOf(method) {
  if (/vote/i.test(method)) return 'vote';
  if (/snapshot/i.test(method)) return 'snapshot';
  return /entries|heartbeat/i.test(method) ? 'append' : 'other';
}

function stateOf(line) {
  let last = line.snapshot_index;
  const runs = line.log.map(([term, count]) => ({ term, last: (last += count) }));
  return {
    term: line.term,
    role: line.role,
    vote: line.voted_for,
    commit: line.commit_index,
    base: line.snapshot_index,
    runs,
    lastIndex: last,
    lastTerm: runs.at(-1)?.term ?? line.snapshot_term,
  };
}

function lastEntry(state) {
  return `${state.lastIndex}@${state.lastTerm}`;
}

const FIRST_STATE = stateOf({
  term: 0,
  role: 'follower',
  voted_for: null,
  commit_index: 0,
  snapshot_index: 0,
  snapshot_term: 0,
  log: [],
});

// Has a method for each kind of line, named as the kind.
class Reader {
  constructor(lines) {
    // The groups of a sharded service start after the test has begun.
    const serversIn = line => ({ begin: line.servers, boot: line.server + 1 })[line.kind] ?? 0;
    const servers = lines.reduce((most, line) => Math.max(most, serversIn(line)), 0);
    const hasClerks = lines.some(line => line.kind === 'call' && line.from >= FIRST_CLERK);
    const names = Array.from({ length: servers }, (_, server) => 'S' + server);
    this.lanes = [...names, ...(hasClerks ? ['clerks'] : []), 'test'].map(name => ({
      name,
      states: [],
      roles: [],
      partitions: [],
    }));
    this.servers = servers;
    this.testLane = this.lanes.length - 1;
    this.events = [];
    this.messages = [];
    this.requests = new Map();
  }

  laneOf(party) {
    return party === null ? this.testLane : Math.min(party, this.servers);
  }

  add(line, kind, party, text, label = '') {
    const event = {
      number: this.events.length,
      at: line.t,
      kind,
      lane: this.laneOf(party),
      text,
      label,
    };
    this.events.push(event);
    return event;
  }

  begin(line) {
    this.add(line, 'test', null, `the test begins: ${line.title}`);
  }

  log(line) {
    if (line.topic !== 'TEST')
      return this.add(line, 'log', line.server, `${line.topic} ${line.text}`);
    const [, group, first] = line.text.match(/^group (\d+) starts: S(\d+)/) ?? [];
    if (this.lanes[first]) this.lanes[first].beginsGroup = group;

    // The lanes already show a step such as `disconnect(2)`.
    const isFault = /^\w+\(\d+\)$/.test(line.text);
    this.add(line, 'test', null, `test: ${line.text}`, isFault ? '' : line.text);
  }

  // Calls

  send(line, message) {
    message.from = this.laneOf(message.sender);
    message.to = this.laneOf(message.receiver);
    message.about = `${partyName(message.sender)} → ${partyName(message.receiver)} ${message.name}`;
    message.sent = this.add(
      line,
      'message',
      message.sender,
      `${message.about} ${textOf(message.body)}`,
    );
    message.sent.message = message;
    this.messages.push(message);
    return message;
  }

  arrive(line, message) {
    const text = `${message.about} arrives: ${textOf(message.body)}`;
    message.arrival = this.add(line, 'message', message.receiver, text);
    message.arrival.message = message;
    this.lanes[message.to].lastArrival = message;
  }

  call(line) {
    const arrays = arraysIn(line.args);
    const topic = topicOf(line.method);
    const carriesNothing =
      arrays.length > 0 ? arrays.every(array => array.length === 0) : topic === 'append';
    const isHeartbeat =
      line.from < FIRST_CLERK && line.args !== null && topic !== 'vote' && carriesNothing;
    const request = {
      sender: line.from,
      receiver: line.to,
      name: line.method,
      body: line.args,
      topic,
      isHeartbeat,
    };
    this.requests.set(line.id, this.send(line, request));
  }

  deliver(line) {
    const request = this.requests.get(line.id);
    if (!request) return;
    this.arrive(line, request);
    request.arrival.label = request.isHeartbeat
      ? ''
      : request.name.replace(/^AppendEntries$/, 'Append');
  }

  reply(line) {
    const request = this.requests.get(line.id);
    if (!request) return;
    const { receiver: sender, sender: receiver, topic, isHeartbeat } = request;
    const name = `reply to ${request.name}`;
    request.reply = this.send(line, {
      sender,
      receiver,
      name,
      body: line.reply,
      topic,
      isHeartbeat,
      isReply: true,
      request,
    });

    const answer = answerIn(line.reply);
    if (answer === false) reveal(request);
    if (answer !== undefined && !request.isHeartbeat)
      request.reply.sent.label = answer ? 'yes' : 'no';
  }

  return(line) {
    const request = this.requests.get(line.id);
    const message = request?.reply ?? request;
    if (!message || message.arrival) return;
    if (line.fate === 'ok') return this.arrive(line, message);
    message.isLost = true;
    message.sent.text = `${message.about} (${FATES[line.fate]}) ${textOf(message.body)}`;
  }

  hold(line) {
    const request = this.requests.get(line.id);
    if (!request) return;
    reveal(request);
    this.add(line, 'test', null, `the test holds back ${(request.reply ?? request).about}`);
  }

  // Faults

  links(line) {
    const all = line.reach.map((_, server) => server);
    const groups = all.map(server => groupOf(server, line.reach));
    const names = new Set(groups.map(group => group.map(partyName).join(' ')));
    const event = this.add(line, 'network', null, `the network is now: ${[...names].join(' | ')}`);
    groups.forEach((group, server) => {
      const partitions = this.lanes[server].partitions;
      const isCutOff = group.length * 2 <= all.length;
      if (isCutOff !== partitions.at(-1)?.isCutOff) partitions.push({ event, isCutOff });
    });
  }

  boot(line) {
    const isRestart = this.lanes[line.server].states.length > 0;
    this.add(line, 'test', line.server, `S${line.server} starts`, isRestart ? 'restarts' : '');
  }

  restore(line) {
    const found = `${line.raft_state_bytes} bytes of Raft state and ${line.snapshot_bytes} of snapshot`;
    this.add(line, 'test', line.server, `S${line.server} finds ${found}`);
  }

  crash(line) {
    const event = this.add(line, 'test', line.server, `S${line.server} crashes`);
    this.enter(event, { ...(this.lanes[line.server].states.at(-1) ?? FIRST_STATE), role: 'down' });
  }

  // What the servers do

  start(line) {
    const text = `start(${line.command}) on S${line.server} gives ${line.index}@${line.term}`;
    this.add(line, 'test', line.server, text);
  }

  apply(line) {
    this.add(
      line,
      'apply',
      line.server,
      `S${line.server} applies ${line.command} at index ${line.index}`,
    );
  }

  apply_snapshot(line) {
    this.add(
      line,
      'apply',
      line.server,
      `S${line.server} applies a snapshot up to index ${line.index}`,
    );
  }

  enter(event, state) {
    const lane = this.lanes[event.lane];
    const span = lane.roles.at(-1);
    if (span?.role !== state.role || span.term !== state.term)
      lane.roles.push({ event, role: state.role, term: state.term });
    lane.states.push({ ...state, event });
  }

  state(line) {
    const me = line.server;
    const lane = this.lanes[me];
    const [before, now] = [lane.states.at(-1) ?? FIRST_STATE, stateOf(line)];
    const hasNewVote = now.vote !== null && (now.vote !== before.vote || now.term !== before.term);

    const changes = [
      hasNewVote && now.vote !== me && `votes for S${now.vote}`,
      lastEntry(now) !== lastEntry(before) && `log to ${lastEntry(now)}`,
      now.base !== before.base && `snapshot to ${now.base}`,
      now.commit > before.commit && `commits ${now.commit}`,
    ].filter(Boolean);
    const text = [`S${me} is ${now.role} in term ${now.term}`, ...changes].join(', ');
    const event = this.add(line, 'state', me, text, changes.join(', '));
    this.enter(event, now);

    // Show a heartbeat that changes the state of its receiver, even while heartbeats are hidden.
    const cause = lane.lastArrival?.arrival.at === line.t ? lane.lastArrival : null;
    if (cause) reveal(cause.request ?? cause);
    event.cause = cause;
  }

  // Follows the event that caused the failure.
  cause(line) {
    const event = this.events.at(-1);
    if (event.message) reveal(event.message.request ?? event.message);
    this.culprit = event;
    this.causeEvent = this.add(line, 'failure', null, line.text, 'it begins here');
  }

  // The checks stop a run at the change that breaks a rule. Marks that change, and the message that
  // led to it.
  markCause(failure) {
    if (this.culprit) {
      this.culprit.isWrong = Boolean(failure.rule);
      if (this.culprit.message) this.culprit.message.isWrong = this.culprit.isWrong;
      return;
    }
    const event = this.events.findLast(event => event.kind === 'state');
    if (!failure.rule || event?.at !== failure.t || !failure.servers.includes(event.lane)) return;
    event.isWrong = true;
    event.label ||= `becomes ${this.lanes[event.lane].states.at(-1).role}`;
    if (event.cause) event.cause.isWrong = true;
  }

  finish({ test, seed, failure }, end) {
    const { lanes, events, messages } = this;
    const run = { lanes, events, messages, title: `${test}, seed ${seed}`, failure: null };
    if (!failure) {
      this.add({ t: end }, 'test', null, 'the test has passed', 'passed');
      return { ...run, verdict: 'The test passed.' };
    }

    this.markCause(failure);
    const event = this.add(
      { t: Math.max(failure.t, end) },
      'failure',
      null,
      failure.message,
      'the test fails',
    );
    event.blame = { lanes: failure.servers, index: failure.index };
    const cause = this.causeEvent ?? event;
    cause.blame = event.blame;
    return { ...run, verdict: failure.message, failure: cause };
  }
}

// The servers that `server` is linked with, in either direction, directly or through others.
function groupOf(server, reach) {
  const group = new Set([server]);
  for (const member of group) {
    reach.forEach((reached, other) => {
      if (reached.includes(member) || reach[member].includes(other)) group.add(other);
    });
  }
  return [...group].sort((one, other) => one - other);
}

function partyName(party) {
  return party >= FIRST_CLERK ? `clerk ${party - FIRST_CLERK}` : `S${party}`;
}

// Shows a call and its reply even while heartbeats are hidden.
function reveal(request) {
  request.isHeartbeat = false;
  if (request.reply) request.reply.isHeartbeat = false;
}
