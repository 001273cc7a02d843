<?xml version="1.0" encoding="UTF-8"?>
<testsuites tests="{{ trials.len() }}" failures="{{ failures }}">
  <testsuite name="{{ report.command }}" tests="{{ trials.len() }}" failures="{{ failures }}" skipped="{{ skipped }}" time="{{ report.seconds }}">
    {%- for trial in trials %}
    <testcase classname="{{ report.command }}" name="{{ trial.point }}" time="{{ trial.seconds }}">
      {%- if trial.verdict == Verdict::Failed %}
      <failure message="{{ trial.message() }}">{{ report.details(trial) }}</failure>
    {% else if trial.verdict == Verdict::Untested %}
      <skipped message="{{ trial.message() }}"/>
    {% endif -%}
    </testcase>
    {%- endfor %}
    <system-out>{{ report }}</system-out>
  </testsuite>
</testsuites>
