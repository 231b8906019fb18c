// Assigns a horizontal position to each visible event.
//
// In virtual time a whole election may take no time, and then nothing happens for seconds. So the
// positions keep the order of events, but a pause gets a width that is logarithmic in its length,
// and each label gets the space that it needs in its lane.

const CHARACTER_WIDTH = 6.4;
const ARROW_WIDTH_MIN = 22;
const LABEL_CHARACTERS_MAX = 44;

function shortened(text, length) {
  return text.length > length ? text.slice(0, length - 1) + '…' : text;
}

function labelWidth(label) {
  return label ? Math.min(label.length, LABEL_CHARACTERS_MAX) * CHARACTER_WIDTH + 14 : 0;
}

// Sets `x` of every event, and returns the shown ones. A hidden event takes no room.
function layOut(run, showsHeartbeats) {
  const shown = [];
  const freeAbove = run.lanes.map(() => 0);
  const freeBelow = run.lanes.map(() => 0);
  let x = 0;
  let at = 0;

  for (const event of run.events) {
    const message = event.message;
    if (message?.isHeartbeat && !showsHeartbeats) {
      event.x = x;
      continue;
    }

    x += 2 + 5 * Math.log2(1 + (event.at - at) / 10000);
    at = event.at;
    if (message && event === message.arrival) x = Math.max(x, message.sent.x + ARROW_WIDTH_MIN);

    if (event === run.failure) x = Math.max(x + ARROW_WIDTH_MIN, ...freeAbove, ...freeBelow);
    if (event.label) {
      // A message's label is above the lane's band, and any other label below it.
      const free = message ? freeAbove : freeBelow;
      const width = labelWidth(event.label);
      const endsHere = message && !message.isReply;
      x = Math.max(x, free[event.lane] + (endsHere ? width : 0));
      free[event.lane] = endsHere ? x : x + width;
    }
    event.x = x;
    shown.push(event);
  }
  return shown;
}

// The number of leading items for which `isBefore` holds. It must hold for no later item.
function countBefore(items, isBefore) {
  let low = 0;
  let high = items.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (isBefore(items[middle])) low = middle + 1;
    else high = middle;
  }
  return low;
}

function seconds(microseconds) {
  return (microseconds / 1e6).toFixed(3) + ' s';
}
