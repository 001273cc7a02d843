<?xml version="1.0" encoding="UTF-8"?>
<testsuites tests="{{ report.runs.len() }}" failures="{{ failures }}">
  <testsuite name="{{ report.name }}" tests="{{ report.runs.len() }}" failures="{{ failures }}">
    {%- for run in report.runs %}
    <testcase classname="{{ report.name }}" name="{% if report.simulated %}seed {{ run.seed }}{% else %}on local clusters{% endif %}">
      {%- if let Some(first) = run.failures.first() %}
      <failure message="{{ first }}{{ run.drawn_note() }}">{% for failure in run.failures %}{{ failure }}
{% endfor %}</failure>
    {% endif -%}
    </testcase>
    {%- endfor %}
    <system-out>{{ report }}</system-out>
  </testsuite>
</testsuites>
